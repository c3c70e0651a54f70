// Command image-cache is a lab's pull-through cache for container images.
//
//	image-cache CONFIG [NETWORK-NAMESPACE]
//
// It listens in the given network namespace, and connects to registries from its own. CNCF Distribution stores,
// verifies and serves the content, and ORAS talks to the registries. This program routes requests by registry and
// decides which digest a tag means. Each lab runs its own process, and all of them share one directory.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"
)

// config is the JSON file that regent writes (src/reconcile/image_cache.rs).
type config struct {
	// Directory is the shared cache.
	Directory string
	// Used is the file in which this lab records the digest of each image that it pulled.
	Used   string
	Listen string
	// Sealed means that the lab has no egress. It then gets the pinned images, or without pins any cached image.
	Sealed bool
	// Pins maps fully qualified image names to digests.
	Pins map[string]digest.Digest
	// LabNetworks are the address ranges that only the nodes can reach.
	LabNetworks []netip.Prefix
	// Registries has the endpoints of each configured registry, in the order in which to try them.
	Registries map[string][]endpointConfig
}

func main() {
	// Distribution logs errors that it also returns.
	logrus.SetOutput(io.Discard)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	if len(args) < 1 || len(args) > 2 {
		return errors.New("usage: image-cache CONFIG [NETWORK-NAMESPACE]")
	}
	text, err := os.ReadFile(args[0])
	if err != nil {
		return err
	}
	var conf config
	if err := json.Unmarshal(text, &conf); err != nil {
		return fmt.Errorf("%s: %w", args[0], err)
	}
	cache, err := newCache(conf)
	if err != nil {
		return err
	}
	var listener net.Listener
	if len(args) == 2 {
		listener, err = listenIn(args[1], conf.Listen)
	} else {
		listener, err = net.Listen("tcp", conf.Listen)
	}
	if err != nil {
		return err
	}
	log.Printf("listening on %s", listener.Addr())
	server := http.Server{Handler: cache, ReadHeaderTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute}
	return server.Serve(listener)
}

// The main goroutine keeps the main thread, so that listenIn never changes the namespace that /proc shows for the
// process.
func init() { runtime.LockOSThread() }

// listenIn opens a listening socket in another network namespace.
func listenIn(namespace, address string) (listener net.Listener, err error) {
	file, err := os.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// The thread stays locked, so it ends with this goroutine and runs nothing else.
		runtime.LockOSThread()
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("cannot enter %s: %w", namespace, err)
			return
		}
		listener, err = net.Listen("tcp", address)
	}()
	<-done
	return listener, err
}
