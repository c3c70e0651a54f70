package main

// The registries outside the lab.

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"
	"oras.land/oras-go/v2/registry/remote/retry"
)

// endpointConfig is a registry or one of its mirrors.
type endpointConfig struct {
	Host string
	// Prefix is the path under which a mirror has the repositories.
	Prefix     string
	PlainHTTP  bool
	SkipVerify bool
	// Authorities are further trusted certificates, in DER.
	Authorities [][]byte
	Username    string
	Password    string
}

type endpoint struct {
	endpointConfig
	client *auth.Client
}

type upstreams struct {
	configured  map[string][]endpoint
	labNetworks []netip.Prefix
	// anonymous serves the registries that cluster.yaml does not name. Any pod can choose those, so it is guarded.
	anonymous *auth.Client
}

var errHostLocal = errors.New("the address is local to the host; to allow it, name the registry under `registries:` in cluster.yaml")

func newUpstreams(conf config) (*upstreams, error) {
	direct := newTransport(nil, func(_, address string, _ syscall.RawConn) error {
		if parsed, err := netip.ParseAddrPort(address); err != nil || isHostLocal(parsed.Addr()) {
			return errHostLocal
		}
		return nil
	})
	direct.Proxy = nil
	u := &upstreams{
		configured:  map[string][]endpoint{},
		labNetworks: conf.LabNetworks,
		anonymous:   newClient(guarded{direct: direct, proxied: newTransport(nil, nil)}),
	}
	for registry, endpoints := range conf.Registries {
		for _, e := range endpoints {
			roots, err := x509.SystemCertPool()
			if err != nil {
				roots = x509.NewCertPool()
			}
			for _, der := range e.Authorities {
				certificate, err := x509.ParseCertificate(der)
				if err != nil {
					return nil, fmt.Errorf("the `ca` of %s is invalid: %w", e.Host, err)
				}
				roots.AddCert(certificate)
			}
			client := newClient(newTransport(&tls.Config{RootCAs: roots, InsecureSkipVerify: e.SkipVerify}, nil))
			// cluster.yaml names this endpoint, so its token server may be anywhere.
			client.BlockedRealmPrefixes = []netip.Prefix{}
			client.Credential = auth.StaticCredential(e.Host, auth.Credential{Username: e.Username, Password: e.Password})
			u.configured[registry] = append(u.configured[registry], endpoint{e, client})
		}
	}
	return u, nil
}

func newTransport(config *tls.Config, control func(string, string, syscall.RawConn) error) *http.Transport {
	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: 10 * time.Second, Control: control}).DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: 10 * time.Second,
		IdleConnTimeout:     time.Minute,
		ForceAttemptHTTP2:   true,
	}
}

func newClient(transport http.RoundTripper) *auth.Client {
	return &auth.Client{
		Client: &http.Client{Transport: retry.NewTransport(transport)},
		Header: http.Header{"User-Agent": {"regent-image-cache"}},
		Cache:  auth.NewCache(),
	}
}

// guarded keeps pods from reaching the host's own services through the cache, also by a redirect or a DNS name. The
// host's proxy may itself be local.
type guarded struct{ direct, proxied *http.Transport }

func (g guarded) RoundTrip(r *http.Request) (*http.Response, error) {
	if address, err := netip.ParseAddr(r.URL.Hostname()); err == nil && isHostLocal(address) {
		return nil, errHostLocal
	}
	if proxy, _ := http.ProxyFromEnvironment(r); proxy != nil {
		return g.proxied.RoundTrip(r)
	}
	return g.direct.RoundTrip(r)
}

// isHostLocal reports loopback, link-local, unspecified and multicast addresses.
func isHostLocal(address netip.Addr) bool { return !address.Unmap().IsGlobalUnicast() }

// isInLab reports whether a registry runs inside the lab, where only the nodes can reach it.
func (u *upstreams) isInLab(registry string) bool {
	address, err := netip.ParseAddr((&url.URL{Host: registry}).Hostname())
	contains := func(network netip.Prefix) bool { return network.Contains(address) }
	return err == nil && u.configured[registry] == nil && slices.ContainsFunc(u.labNetworks, contains)
}

// scope names the labs that may share what a registry gives this lab: those with the same user names for it.
// Passwords are left out, because tokens expire.
func (u *upstreams) scope(registry string) string {
	var logins []string
	for _, e := range u.configured[registry] {
		if e.Username != "" || e.Password != "" {
			logins = append(logins, e.Username, e.Host)
		}
	}
	if logins == nil {
		return publicScope
	}
	return "login-" + digest.FromString(fmt.Sprintf("%q", logins)).Encoded()[:16]
}

func (u *upstreams) endpoints(registry string) []endpoint {
	if configured := u.configured[registry]; configured != nil {
		return configured
	}
	// ORAS knows the host of docker.io.
	return []endpoint{{endpointConfig{Host: registry}, u.anonymous}}
}

// ask tries a registry's endpoints in turn. If all fail, it returns the first refusal, or else the first outage.
func ask[T any](ctx context.Context, u *upstreams, image name, request func(*remote.Repository) (T, error)) (T, error) {
	var result T
	var failure error
	for _, e := range u.endpoints(image.registry) {
		var err error
		result, err = request(&remote.Repository{
			Client:    e.client,
			Reference: registry.Reference{Registry: e.Host, Repository: path.Join(e.Prefix, image.path)},
			PlainHTTP: e.PlainHTTP,
		})
		if err == nil {
			return result, nil
		}
		if err = e.explain(err); failure == nil || rank(err) > rank(failure) {
			failure = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return result, failure
}

// rank orders the errors of several endpoints. That one mirror lacks an image says least.
func rank(err error) int {
	switch {
	case errors.Is(err, errNotFound):
		return 0
	case isOutage(err):
		return 1
	}
	return 2
}

// explain names the key of cluster.yaml that fixes an error.
func (e endpoint) explain(err error) error {
	var response *errcode.ErrorResponse
	denied := errors.Is(err, auth.ErrBasicCredentialNotFound) || errors.As(err, &response) &&
		(response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden)
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.Is(err, errdef.ErrNotFound):
		return errNotFound
	case denied && e.Username != "":
		return fmt.Errorf("%s rejected the login of user %q (%v); check the password under `registries:` in "+
			"cluster.yaml and the user's access to the image, and run `regent up`", e.Host, e.Username, err)
	case denied:
		return fmt.Errorf("%s requires a login, or does not have the image (%v); add the login under `registries:` "+
			"in cluster.yaml, and run `regent up`", e.Host, err)
	case errors.As(err, &certificate):
		return fmt.Errorf("the certificate of %s is not trusted (%v); set its `ca` under `registries:` in "+
			"cluster.yaml, and run `regent up`", e.Host, certificate.Err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%s does not use TLS; set `tls: none` for it under `registries:` in cluster.yaml, and "+
			"run `regent up`", e.Host)
	}
	return err
}

// isOutage tells a registry that cannot answer from one that refuses. Only an outage falls back to the cache.
func isOutage(err error) bool {
	var response *errcode.ErrorResponse
	if errors.As(err, &response) {
		return response.StatusCode == http.StatusTooManyRequests || response.StatusCode >= 500
	}
	var transport *url.Error
	return !errors.Is(err, errHostLocal) && (errors.As(err, &transport) || errors.Is(err, context.DeadlineExceeded))
}

// resolve asks with HEAD, which does not count towards Docker Hub's pull limit.
func (u *upstreams) resolve(ctx context.Context, wanted request) (digest.Digest, error) {
	object := wanted.tag + wanted.digest.String()
	found, err := ask(ctx, u, wanted.image, func(r *remote.Repository) (v1.Descriptor, error) {
		found, err := r.Resolve(ctx, object)
		var response *errcode.ErrorResponse
		if err == nil || isOutage(err) || errors.Is(err, errdef.ErrNotFound) || errors.As(err, &response) {
			return found, err
		}
		// Some registries send no digest in answer to HEAD.
		found, body, err := r.FetchReference(ctx, object)
		if err == nil {
			body.Close()
		}
		return found, err
	})
	return found.Digest, err
}

func (u *upstreams) manifest(ctx context.Context, image name, wanted digest.Digest) (*manifest, error) {
	return ask(ctx, u, image, func(r *remote.Repository) (*manifest, error) {
		_, body, err := r.FetchReference(ctx, wanted.String())
		if err != nil {
			return nil, err
		}
		defer body.Close()
		return parseManifest(body, wanted)
	})
}

func (u *upstreams) blob(ctx context.Context, image name, blob v1.Descriptor) (io.ReadCloser, error) {
	return ask(ctx, u, image, func(r *remote.Repository) (io.ReadCloser, error) { return r.Blobs().Fetch(ctx, blob) })
}
