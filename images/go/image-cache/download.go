package main

// Downloads each blob once, however many nodes ask for it.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// streamAfter is how long a request waits for a download before it is sent the bytes as they arrive.
	streamAfter = 2 * time.Second
	// stallTimeout ends a download that receives nothing.
	stallTimeout = time.Minute
	// errorLifetime is how long a failed download is remembered. containerd resumes a broken transfer at once, and
	// then gets the reason.
	errorLifetime = 3 * time.Second
)

var errStalled = fmt.Errorf("the registry sent nothing for %s", stallTimeout)

type download struct {
	blob v1.Descriptor
	// complete and partial are the blob's file after and during the download.
	complete string
	partial  atomic.Pointer[string]
	done     chan struct{}
	// err is valid once done is closed.
	err error
}

// download returns the download of a blob, and starts it if necessary. It continues if the node stops waiting.
func (c *cache) download(image name, blob v1.Descriptor) *download {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	id := blob.Digest.String()
	if running := c.downloads[id]; running != nil {
		return running
	}
	d := &download{blob: blob, complete: c.storage.blobFile(blob.Digest), done: make(chan struct{})}
	if c.storage.has(blob) {
		close(d.done)
		return d
	}
	c.downloads[id] = d
	go func() {
		c.slots <- struct{}{}
		d.err = c.fetch(image, d)
		<-c.slots
		close(d.done)
		if d.err != nil {
			log.Printf("cannot pull %s: %v", key(image, blob.Digest), c.storage.explain(d.err))
			time.Sleep(errorLifetime)
		}
		c.mutex.Lock()
		defer c.mutex.Unlock()
		delete(c.downloads, id)
	}()
	return d
}

func (c *cache) fetch(image name, d *download) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()
	unlock, err := c.storage.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	// Another lab may have stored it meanwhile.
	if c.storage.has(d.blob) {
		return nil
	}
	if err := c.storage.checkSpace(d.blob); err != nil {
		return err
	}
	body, err := c.upstreams.blob(ctx, image, d.blob)
	if err != nil && c.Sealed {
		return fmt.Errorf("the layer is not in the cache, and cannot be downloaded: %v; "+
			"run `regent store export` on a machine that has it, and `regent store import` here", err)
	}
	if err != nil {
		return err
	}
	defer body.Close()
	content := &watched{io.LimitReader(body, d.blob.Size), watchdog}
	err = c.storage.putBlob(repository{contentScope, image}, d.blob, content, func(file string) { d.partial.Store(&file) })
	if err != nil && errors.Is(context.Cause(ctx), errStalled) {
		return errStalled
	}
	return err
}

// watched restarts a watchdog at every read.
type watched struct {
	io.Reader
	watchdog *time.Timer
}

func (w *watched) Read(buffer []byte) (int, error) {
	w.watchdog.Reset(stallTimeout)
	return w.Reader.Read(buffer)
}

// stream sends a blob while it is being downloaded, because containerd gives up on a pull that shows no progress. It
// ignores a range, which containerd accepts. The last byte is sent only once the blob is verified and stored.
func (d *download) stream(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(d.blob.Size, 10))
	if r.Method == http.MethodHead {
		return nil
	}
	for sent := int64(0); ; {
		_ = http.NewResponseController(w).Flush()
		select {
		case <-d.done:
			if d.err != nil || sent+copyRange(w, d.complete, sent, d.blob.Size) < d.blob.Size {
				panic(http.ErrAbortHandler)
			}
			return nil
		case <-r.Context().Done():
			return nil
		case <-time.After(200 * time.Millisecond):
			if partial := d.partial.Load(); partial != nil {
				sent += copyRange(w, *partial, sent, d.blob.Size-1)
			}
		}
	}
}

// copyRange copies as much as a file has of a range, and returns the number of bytes.
func copyRange(w io.Writer, path string, from, to int64) int64 {
	file, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer file.Close()
	copied, _ := io.Copy(w, io.NewSectionReader(file, from, to-from))
	return copied
}
