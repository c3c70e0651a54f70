package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// The container runtime spends more CPU time on a line than the probe on an event, so one line holds many records.
const flushInterval = 250 * time.Millisecond

// The container runtime splits lines that are longer than 16 KiB.
const recordsPerLine = 200

// Times come from the monotonic clock, because a node's date may jump. regent aligns them with its own writes.
var began = time.Now()

var pending struct {
	sync.Mutex
	records []string
}

// record logs an event: the microseconds since the process began, its kind and its numbers. Controllers and API
// servers are numbered in the order of the arguments.
//
//	start                              the process started
//	ready                              every informer has synced, and every controller has a leader and a standby
//	alive                              all earlier events are in the log
//	connect CONTROLLER REPLICA SERVER  the replica got its first response from this server, -1 if that is unknown
//	seen CONTROLLER VERSION            the informer delivered a new ConfigMap with this resource version
//	renew CONTROLLER REPLICA           the replica acquired or renewed the Lease
//	resign CONTROLLER REPLICA          the replica missed its deadline and stopped leading
func record(words ...any) {
	text := fmt.Sprintln(append([]any{time.Since(began).Microseconds()}, words...)...)
	pending.Lock()
	defer pending.Unlock()
	pending.records = append(pending.records, strings.TrimSuffix(text, "\n"))
}

// flushForever prints the records, separated by semicolons.
func flushForever() {
	for range time.Tick(flushInterval) {
		record("alive")
		pending.Lock()
		records := pending.records
		pending.records = nil
		pending.Unlock()
		for line := range slices.Chunk(records, recordsPerLine) {
			fmt.Println(strings.Join(line, ";"))
		}
	}
}
