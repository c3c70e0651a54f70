// Checks histories of a register with porcupine: one a line of the file that is named, as main.rs writes them. Prints for each whether
// it is linearizable, then how many nanoseconds that took and the most memory in KiB.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// absent stands for a register that there is not.
const absent = -1

type call struct {
	Start  int64  `json:"start"`
	End    *int64 `json:"end"`
	Ask    string `json:"ask"`
	From   int    `json:"from"`
	To     int    `json:"to"`
	Answer string `json:"answer"`
	Value  int    `json:"value"`
}

// The same as `Model for Register` in main.rs. A call without an answer may happen after everything else, and so never.
func step(state, input, _ any) (bool, any) {
	held, call := state.(int), input.(call)
	there, open := held != absent, call.Answer == "unknown"
	switch {
	case call.Answer == "absent":
		return !there || call.Ask == "delete", absent
	case call.Ask == "read":
		return held == call.Value, held
	case call.Ask == "delete":
		return there || open, absent
	case call.Ask == "create":
		if there {
			return open || call.Answer == "conflict", held
		}
		return true, call.To
	case call.Ask == "write":
		if !there {
			return open, held
		}
		return true, call.To
	case held == call.From: // swap
		return true, call.To
	default:
		return open || call.Answer == "conflict", held
	}
}

func main() {
	file, err := os.Open(os.Args[1])
	if err != nil {
		panic(err)
	}
	var histories [][]porcupine.Operation
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var calls []call
		if err := json.Unmarshal(lines.Bytes(), &calls); err != nil {
			panic(err)
		}
		var history []porcupine.Operation
		for _, call := range calls {
			end := int64(math.MaxInt64)
			if call.End != nil {
				end = *call.End
			}
			history = append(history, porcupine.Operation{Input: call, Call: call.Start, Return: end})
		}
		histories = append(histories, history)
	}
	model := porcupine.Model{Init: func() any { return absent }, Step: step}
	begun := time.Now()
	for _, history := range histories {
		fmt.Println(porcupine.CheckOperations(model, history))
	}
	fmt.Println(time.Since(begun).Nanoseconds())
	status, _ := os.ReadFile("/proc/self/status")
	for _, line := range strings.Split(string(status), "\n") {
		if peak, found := strings.CutPrefix(line, "VmHWM:"); found {
			fmt.Println(strings.Fields(peak)[0])
		}
	}
}
