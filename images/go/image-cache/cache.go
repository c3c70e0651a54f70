package main

// Decides which image a request gets, and fills the cache with it.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// fallBackAfter is how long a registry has to answer if the cache could answer in its place.
	fallBackAfter = 5 * time.Second
	// maxManifests limits the manifests of one image, counting only those that nodes can run.
	maxManifests = 32
)

type cache struct {
	config
	storage   *store
	upstreams *upstreams
	// slots limits the downloads that run at once.
	slots chan struct{}

	mutex sync.Mutex
	used  map[string]digest.Digest
	// parts has the manifests and blobs of the images that this lab was given. No other digest is served.
	parts     map[string]v1.Descriptor
	downloads map[string]*download
}

// request is an image by tag or by digest.
type request struct {
	image  name
	tag    string
	digest digest.Digest
}

func (r request) String() string {
	if r.tag != "" {
		return r.image.String() + ":" + r.tag
	}
	return key(r.image, r.digest)
}

func key(image name, d digest.Digest) string { return image.String() + "@" + d.String() }

func newCache(conf config) (*cache, error) {
	storage, err := openStore(conf.Directory)
	if err != nil {
		return nil, err
	}
	upstreams, err := newUpstreams(conf)
	if err != nil {
		return nil, err
	}
	c := &cache{
		config:    conf,
		storage:   storage,
		upstreams: upstreams,
		slots:     make(chan struct{}, 6),
		used:      map[string]digest.Digest{},
		parts:     map[string]v1.Descriptor{},
		downloads: map[string]*download{},
	}
	text, err := os.ReadFile(conf.Used)
	if err == nil {
		err = json.Unmarshal(text, &c.used)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", conf.Used, err)
	}
	return c, nil
}

// repository is where this lab publishes an image: under its login if it has one for the registry, else with the public
// images.
func (c *cache) repository(image name) repository {
	return repository{c.upstreams.scope(image.registry), image}
}

// visible returns the repositories from which this lab may be served without asking the registry.
func (c *cache) visible(image name) []repository {
	return []repository{c.repository(image), {publicScope, image}}
}

// pull returns an image's top manifest. It also starts to download every layer, even those that the node already has,
// so that the cache can later serve the image alone.
func (c *cache) pull(ctx context.Context, wanted request) (*manifest, error) {
	unlock, err := c.storage.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	resolved, fresh, err := c.resolve(ctx, wanted)
	if err != nil {
		return nil, err
	}
	top, blobs, err := c.manifests(ctx, wanted.image, resolved)
	if err != nil && c.Sealed {
		return nil, fmt.Errorf("%s is not in the cache, and cannot be downloaded: %v; "+
			"run `regent store export` on a machine that has it, and `regent store import` here", wanted, err)
	}
	if err == nil {
		err = c.storage.checkSpace(blobs...)
	}
	if err == nil {
		err = c.recordUse(wanted, resolved)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot pull %s: %w", wanted, err)
	}
	var downloads []*download
	for _, blob := range blobs {
		downloads = append(downloads, c.download(wanted.image, blob))
	}
	// Only the registry's own answer counts for other labs. A pin neither moves a tag nor makes a private image public.
	if fresh {
		go c.publishWhenComplete(wanted, top, downloads)
	}
	return top, nil
}

// resolve returns the digest that a request means, and whether the registry has just said so.
func (c *cache) resolve(ctx context.Context, wanted request) (digest.Digest, bool, error) {
	if c.Sealed {
		resolved, err := c.resolveSealed(ctx, wanted)
		return resolved, false, err
	}
	known := c.resolveOffline(ctx, wanted)
	if known != "" && wanted.tag == "" {
		return known, false, nil
	}
	if known != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, fallBackAfter)
		defer cancel()
	}
	resolved, err := c.upstreams.resolve(ctx, wanted)
	switch {
	case err == nil:
		return resolved, true, nil
	case isOutage(err) && known != "":
		log.Printf("serving %s from the cache: %v", wanted, err)
		return known, false, nil
	case isOutage(err):
		return "", false, fmt.Errorf("%s is not in the cache, and its registry cannot be reached: %w", wanted, err)
	}
	return "", false, fmt.Errorf("cannot pull %s: %w", wanted, err)
}

func (c *cache) resolveSealed(ctx context.Context, wanted request) (digest.Digest, error) {
	if len(c.Pins) > 0 {
		if pinned := c.pinned(wanted); pinned != "" {
			return pinned, nil
		}
		return "", fmt.Errorf("%s is not pinned in regent.lock, and the lab is sealed; pull it once with "+
			"`network.egress: true` and run `regent lock --images`, or run `regent load %[1]s`", wanted)
	}
	if cached := c.resolveOffline(ctx, wanted); cached != "" {
		return cached, nil
	}
	return "", fmt.Errorf("%s is not in the cache, and the lab is sealed; pull it once with "+
		"`network.egress: true`, or run `regent load %[1]s`", wanted)
}

// pinned returns the digest that the lock file gives a request, or "". A pinned tag's digest is pinned too.
func (c *cache) pinned(wanted request) digest.Digest {
	for pin, pinned := range c.Pins {
		if pin == wanted.String() || pinned == wanted.digest && strings.HasPrefix(pin, wanted.image.String()+":") {
			return pinned
		}
	}
	return ""
}

// resolveOffline returns the digest of a completely cached image, or "". It prefers what this lab pulled last, then
// the pin, then what any lab pulled last.
func (c *cache) resolveOffline(ctx context.Context, wanted request) digest.Digest {
	c.mutex.Lock()
	candidates := []digest.Digest{c.used[wanted.String()], c.pinned(wanted)}
	c.mutex.Unlock()
	for _, repository := range c.visible(wanted.image) {
		candidates = append(candidates, c.storage.lookUp(ctx, repository, wanted))
	}
	for _, candidate := range candidates {
		if candidate == "" {
			continue
		}
		blobs, err := walk(candidate, c.storage.readManifest)
		if err == nil && len(c.storage.missing(blobs)) == 0 {
			return candidate
		}
	}
	return ""
}

// manifests returns an image's top manifest and the blobs that nodes need.
func (c *cache) manifests(ctx context.Context, image name, top digest.Digest) (*manifest, []v1.Descriptor, error) {
	var first *manifest
	blobs, err := walk(top, func(next digest.Digest) (*manifest, error) {
		found, err := c.part(ctx, image, next)
		if first == nil {
			first = found
		}
		return found, err
	})
	return first, blobs, err
}

// walk reads the manifests of an image that nodes can run, and returns their blobs.
func walk(top digest.Digest, read func(digest.Digest) (*manifest, error)) (blobs []v1.Descriptor, err error) {
	queue := []digest.Digest{top}
	for i := 0; i < len(queue); i++ {
		if len(queue) > maxManifests {
			return nil, fmt.Errorf("the image has more than %d manifests for linux/amd64", maxManifests)
		}
		found, err := read(queue[i])
		if err != nil {
			return nil, err
		}
		for _, child := range found.References() {
			platform := child.Platform
			switch {
			case !found.isIndex() && len(child.URLs) == 0:
				blobs = append(blobs, child)
			case found.isIndex() && (platform == nil || platform.OS == "linux" && platform.Architecture == "amd64"):
				queue = append(queue, child.Digest)
			}
		}
	}
	return blobs, nil
}

// part returns a manifest that this lab may have, from the cache or else from the registry, and offers what it names.
func (c *cache) part(ctx context.Context, image name, wanted digest.Digest) (*manifest, error) {
	found, err := c.storage.readManifest(wanted)
	if err != nil {
		if found, err = c.upstreams.manifest(ctx, image, wanted); err != nil {
			return nil, err
		}
		if err := c.storage.putManifest(ctx, repository{contentScope, image}, found); err != nil {
			return nil, err
		}
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.parts[key(image, wanted)] = v1.Descriptor{Digest: wanted, Size: int64(len(found.payload))}
	for _, child := range found.References() {
		c.parts[key(image, child.Digest)] = child
	}
	return found, nil
}

func (c *cache) offered(image name, wanted digest.Digest) (v1.Descriptor, bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	descriptor, known := c.parts[key(image, wanted)]
	return descriptor, known
}

// recordUse notes an image for `regent lock --images`, and protects it from `regent store gc`.
func (c *cache) recordUse(wanted request, resolved digest.Digest) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.used[wanted.String()] == resolved {
		return nil
	}
	used := maps.Clone(c.used)
	used[wanted.String()] = resolved
	text, err := json.MarshalIndent(used, "", "  ")
	if err == nil {
		err = writeFile(c.Used, text)
	}
	if err == nil {
		c.used = used
	}
	return err
}

// publishWhenComplete lets other labs find an image once every layer is stored. After a failed pull, the tag still
// names the previous image.
func (c *cache) publishWhenComplete(wanted request, top *manifest, downloads []*download) {
	for _, download := range downloads {
		if <-download.done; download.err != nil {
			return
		}
	}
	if err := c.storage.publish(c.repository(wanted.image), wanted.tag, top); err != nil {
		log.Printf("cannot record %s: %v", wanted, c.storage.explain(err))
	}
}
