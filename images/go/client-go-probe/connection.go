package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/connrotation"
)

// The timeout of one attempt to find a server, before the measurement begins.
const attemptTimeout = 5 * time.Second

// The pause after a failed attempt.
const attemptPause = 500 * time.Millisecond

// The number of connections to other servers after which a search slows down. With three servers in the Service, one
// search in 190,000 needs more.
const quickAttempts = 30

// The number of a server whose certificate is not recognized, or that has not answered yet.
const unknownServer = -1

type server struct {
	name, address string
	certificate   *x509.Certificate
}

type servers []server

func parseServers(arguments []string) (servers, error) {
	var all servers
	for _, argument := range arguments {
		name, address, found := strings.Cut(argument, "=")
		if !found {
			return nil, fmt.Errorf("%q is not SERVER=ADDRESS:PORT", argument)
		}
		all = append(all, server{name: name, address: address})
	}
	return all, nil
}

// fetchCertificates connects to each server directly. Behind the Service, only its certificate identifies a server.
func (all servers) fetchCertificates(ctx context.Context, config *rest.Config) error {
	trust, err := rest.TLSConfigFor(config)
	if err != nil {
		return err
	}
	if trust == nil {
		return errors.New("the ServiceAccount has no CA certificate")
	}
	trust.ServerName = os.Getenv("KUBERNETES_SERVICE_HOST")
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: attemptTimeout}, Config: trust}
	for number := range all {
		for all[number].certificate == nil {
			connection, err := dialer.DialContext(ctx, "tcp", all[number].address)
			if err != nil {
				warn(fmt.Errorf("cannot connect to the API server on %s: %w", all[number].name, err))
				time.Sleep(attemptPause)
				continue
			}
			all[number].certificate = connection.(*tls.Conn).ConnectionState().PeerCertificates[0]
			connection.Close()
		}
	}
	return nil
}

// identify returns the number of the server that sent a response. A renewed certificate still has its node's name.
func (all servers) identify(response *http.Response) int {
	if response.TLS == nil || len(response.TLS.PeerCertificates) == 0 {
		return unknownServer
	}
	shown := response.TLS.PeerCertificates[0]
	if number := slices.IndexFunc(all, func(one server) bool { return shown.Equal(one.certificate) }); number >= 0 {
		return number
	}
	return slices.IndexFunc(all, func(one server) bool { return slices.Contains(shown.DNSNames, one.name) })
}

// A replica stands for one process of a controller: it has its own transport, and so its own connection.
type replica struct {
	controller
	number    int
	transport http.RoundTripper
	dialer    *connrotation.Dialer

	mutex  sync.Mutex
	server int
}

func (c controller) newReplica(number int) (*replica, error) {
	// These are client-go's own settings. It shares a transport between all clients that have no dialer of their own.
	dialer := connrotation.NewDialer((&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext)
	config := rest.CopyConfig(c.config)
	config.Dial = dialer.DialContext
	transport, err := rest.TransportFor(config)
	return &replica{controller: c, number: number, transport: transport, dialer: dialer, server: unknownServer}, err
}

// replicaOn connects to the Service again and again, until the connection leads to the wanted server.
func (c controller) replicaOn(ctx context.Context, number, wanted int) (*replica, error) {
	for attempt := 1; ; attempt++ {
		replica, err := c.newReplica(number)
		if err != nil {
			return nil, err
		}
		reached, err := replica.reach(ctx)
		if err == nil && reached == wanted {
			replica.answeredBy(reached)
			return replica, nil
		}
		replica.dialer.CloseAll()
		if err == nil && attempt > quickAttempts {
			err = fmt.Errorf("none of %d connections to the kubernetes Service led to %s", attempt, c.servers[wanted].name)
		}
		if err != nil {
			warn(err)
			time.Sleep(attemptPause)
		}
	}
}

// reach opens the replica's connection, and returns the number of its server.
func (r *replica) reach(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.config.Host+"/version", nil)
	if err != nil {
		return unknownServer, err
	}
	response, err := r.transport.RoundTrip(request)
	if err != nil {
		return unknownServer, fmt.Errorf("cannot reach the kubernetes Service: %w", err)
	}
	defer response.Body.Close()
	if response.ProtoMajor != 2 {
		return unknownServer, fmt.Errorf("the API server answered with %s instead of HTTP/2", response.Proto)
	}
	return r.servers.identify(response), nil
}

// RoundTrip sends a request on the replica's connection, and notes which server answered.
func (r *replica) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := r.transport.RoundTrip(request)
	if err == nil {
		r.answeredBy(r.servers.identify(response))
	}
	return response, err
}

func (r *replica) answeredBy(server int) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if server != r.server {
		r.server = server
		record("connect", r.controller.number, r.number, server)
	}
}
