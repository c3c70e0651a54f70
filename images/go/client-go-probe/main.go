// The client-go probe runs one small controller for each API server, and logs what those controllers see.
//
// A controller has an informer on the namespace's ConfigMaps, and two replicas that elect a leader. Replica 0 leads
// first, and shares one HTTP/2 connection to the controller's own API server with the informer. Replica 1 stands by on
// the next API server. All connections go through the `kubernetes` Service with client-go's defaults.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"sync"

	"k8s.io/client-go/rest"
)

var (
	namespace = flag.String("namespace", "", "the namespace of the ConfigMaps and the Leases")
	leases    = flag.String("leases", "", "the prefix of the Leases' names, which end in the controller's number")
)

func main() {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "Usage: client-go-probe -namespace NAME -leases PREFIX SERVER=ADDRESS:PORT...")
		flag.PrintDefaults()
	}
	flag.Parse()
	// The probe shares its CPUs with the cluster that it measures, and one thread needs the fewest wake-ups.
	runtime.GOMAXPROCS(1)
	fail(run(context.Background()))
}

func run(ctx context.Context) error {
	if *namespace == "" || *leases == "" || flag.NArg() == 0 {
		return errors.New("-namespace, -leases and at least one API server are required")
	}
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	config.UserAgent = "regent-client-go-probe"
	servers, err := parseServers(flag.Args())
	if err != nil {
		return err
	}
	record("start")
	go flushForever()
	if err := servers.fetchCertificates(ctx, config); err != nil {
		return err
	}
	var started sync.WaitGroup
	for number := range servers {
		started.Go(func() {
			if err := (controller{number, config, servers}).start(ctx); err != nil {
				fail(err)
			}
		})
	}
	started.Wait()
	record("ready")
	select {}
}

func warn(err error) {
	fmt.Fprintln(os.Stderr, "client-go-probe:", err)
}

func fail(err error) {
	warn(err)
	os.Exit(1)
}
