package main

// The pull side of the OCI distribution API, as containerd uses it on a mirror.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
)

// answerWithin is less than the 30 seconds for which containerd waits for the header of a response.
const answerWithin = 25 * time.Second

var route = regexp.MustCompile(`^/v2/(.+)/(manifests|blobs)/([^/]+)$`)

// name is a repository in a registry.
type name struct{ registry, path string }

func (n name) String() string { return n.registry + "/" + n.path }

// errNotFound makes containerd try the registry itself, and report that registry's answer.
var errNotFound = errors.New("not found")

func (c *cache) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		writeError(w, http.StatusMethodNotAllowed, "UNSUPPORTED", "the image cache is read-only; use `regent load`")
		return
	}
	if r.URL.Path == "/v2/" {
		return
	}
	err := c.serve(w, r)
	switch {
	case err == nil:
	case errors.Is(err, errNotFound):
		writeError(w, http.StatusNotFound, "NAME_UNKNOWN", err.Error())
	default:
		message := c.storage.explain(err).Error()
		if r.Method == http.MethodGet {
			log.Print(message)
		}
		// Only for this status does containerd repeat a HEAD request as GET, and put the message into the pod's events.
		writeError(w, http.StatusForbidden, "DENIED", "regent's image cache: "+message)
	}
}

func writeError(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"errors": []map[string]string{{"code": code, "message": message}}})
}

func (c *cache) serve(w http.ResponseWriter, r *http.Request) error {
	parts := route.FindStringSubmatch(r.URL.Path)
	if parts == nil {
		return errNotFound
	}
	// containerd names the registry in `ns` when it asks a mirror.
	image, object := name{r.URL.Query().Get("ns"), parts[1]}, parts[3]
	separator := ":"
	if strings.Contains(object, ":") {
		separator = "@"
	}
	parsed, err := reference.ParseNamed(image.String() + separator + object)
	if err != nil || reference.Domain(parsed) != image.registry || c.upstreams.isInLab(image.registry) {
		return errNotFound
	}
	var wanted digest.Digest
	if digested, ok := parsed.(reference.Digested); ok {
		if wanted = digested.Digest(); wanted.Algorithm() != digest.SHA256 {
			return errNotFound
		}
	}
	if parts[2] == "blobs" {
		return c.serveBlob(w, r, image, wanted)
	}

	ctx, cancel := context.WithTimeout(r.Context(), answerWithin)
	defer cancel()
	var found *manifest
	// A pull starts with a HEAD request or a tag. Any other request is for a part of an image that is being pulled.
	if _, known := c.offered(image, wanted); known && r.Method == http.MethodGet {
		found, err = c.part(ctx, image, wanted)
	} else if wanted != "" {
		found, err = c.pull(ctx, request{image: image, digest: wanted})
	} else {
		found, err = c.pull(ctx, request{image: image, tag: object})
	}
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", found.mediaType)
	w.Header().Set("Content-Length", strconv.Itoa(len(found.payload)))
	w.Header().Set("Docker-Content-Digest", found.digest.String())
	_, _ = w.Write(found.payload)
	return nil
}

// serveBlob serves a layer or a configuration. It must belong to an image that this lab was given.
func (c *cache) serveBlob(w http.ResponseWriter, r *http.Request, image name, wanted digest.Digest) error {
	blob, known := c.offered(image, wanted)
	if !known {
		return errNotFound
	}
	download := c.download(image, blob)
	select {
	case <-download.done:
	case <-time.After(streamAfter):
		return download.stream(w, r)
	case <-r.Context().Done():
		return nil
	}
	if download.err != nil {
		return fmt.Errorf("cannot pull %s@%s: %w", image, wanted, download.err)
	}
	return c.storage.serveBlob(w, r, repository{contentScope, image}, blob)
}
