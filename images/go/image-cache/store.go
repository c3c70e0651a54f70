package main

// The shared directory, in the layout of Distribution's filesystem driver. regent reads it too
// (src/store/image_cache.rs).

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distribution/distribution/v3"
	"github.com/distribution/distribution/v3/manifest/manifestlist"
	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

const (
	// publicScope has the tags and digests that a registry gave out without a login. Each login has its own scope.
	publicScope = "public"
	// contentScope receives all downloads. No lab looks up an image in it.
	contentScope = "content"
	// maxManifestSize is containerd's limit.
	maxManifestSize = 4 << 20
	// reserve is the space that the cache leaves free, because etcd and the nodes may be on the same disk.
	reserve = 64 << 20
)

type store struct {
	directory string
	registry  distribution.Namespace
}

type repository struct {
	scope string
	image name
}

// name is SCOPE/REGISTRY/PATH. A repository name can contain neither a colon nor capitals.
func (r repository) name() string {
	return r.scope + "/" + strings.ToLower(strings.ReplaceAll(r.image.registry, ":", "__")) + "/" + r.image.path
}

type manifest struct {
	distribution.Manifest
	mediaType string
	digest    digest.Digest
	payload   []byte
}

func (m *manifest) isIndex() bool {
	return m.mediaType == v1.MediaTypeImageIndex || m.mediaType == manifestlist.MediaTypeManifestList
}

// parseManifest reads and verifies a manifest or an index.
func parseManifest(content io.Reader, wanted digest.Digest) (*manifest, error) {
	payload, err := io.ReadAll(io.LimitReader(content, maxManifestSize))
	if err != nil {
		return nil, err
	}
	if digest.FromBytes(payload) != wanted {
		return nil, fmt.Errorf("the manifest %s does not match its digest, or is larger than 4 MiB", wanted)
	}
	var head struct {
		SchemaVersion int
		MediaType     string
		Manifests     []json.RawMessage
	}
	if err := json.Unmarshal(payload, &head); err != nil || head.SchemaVersion != 2 {
		return nil, fmt.Errorf("%s is not an OCI or Docker schema 2 manifest", wanted)
	}
	// OCI's media type is optional.
	if head.MediaType == "" && head.Manifests != nil {
		head.MediaType = v1.MediaTypeImageIndex
	} else if head.MediaType == "" {
		head.MediaType = v1.MediaTypeImageManifest
	}
	parsed, _, err := distribution.UnmarshalManifest(head.MediaType, payload)
	if err != nil {
		return nil, fmt.Errorf("the manifest %s is invalid: %w", wanted, err)
	}
	for _, child := range parsed.References() {
		if child.Digest.Validate() != nil || child.Digest.Algorithm() != digest.SHA256 || child.Size < 0 {
			return nil, fmt.Errorf("the manifest %s has an entry without a SHA-256 digest and a size", wanted)
		}
	}
	return &manifest{parsed, head.MediaType, wanted, payload}, nil
}

func openStore(directory string) (*store, error) {
	if err := os.MkdirAll(directory, 0o700); err != nil {
		return nil, err
	}
	driver := filesystem.New(filesystem.DriverParameters{RootDirectory: directory, MaxThreads: 100})
	registry, err := storage.NewRegistry(context.Background(), driver, storage.DisableDigestResumption)
	return &store{directory, registry}, err
}

func (s *store) open(ctx context.Context, r repository) (distribution.Repository, error) {
	named, err := reference.WithName(r.name())
	if err != nil {
		return nil, err
	}
	return s.registry.Repository(ctx, named)
}

// lock keeps `regent store gc` away while something is being stored.
func (s *store) lock(ctx context.Context) (unlock func(), err error) {
	if err := os.MkdirAll(s.directory, 0o700); err != nil {
		return nil, err
	}
	file, err := os.Open(s.directory)
	if err != nil {
		return nil, err
	}
	for {
		if err = unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB); err == nil {
			return func() { file.Close() }, nil
		}
		if !errors.Is(err, unix.EWOULDBLOCK) || ctx.Err() != nil {
			file.Close()
			return nil, fmt.Errorf("cannot lock %s, perhaps because `regent store gc` is running: %w", s.directory, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *store) blobFile(d digest.Digest) string {
	return filepath.Join(s.directory, "docker/registry/v2/blobs/sha256", d.Encoded()[:2], d.Encoded(), "data")
}

func (s *store) has(blob v1.Descriptor) bool {
	found, err := s.registry.BlobStatter().Stat(context.Background(), blob.Digest)
	return err == nil && found.Size == blob.Size
}

func (s *store) missing(blobs []v1.Descriptor) (missing []v1.Descriptor) {
	for _, blob := range blobs {
		if !s.has(blob) {
			missing = append(missing, blob)
		}
	}
	return missing
}

// checkSpace fails unless the disk has room for those of the blobs that are missing.
func (s *store) checkSpace(blobs ...v1.Descriptor) error {
	const mebibyte = 1 << 20
	var needed float64
	for _, blob := range s.missing(blobs) {
		needed += float64(blob.Size)
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(s.directory, &disk); err != nil {
		return err
	}
	if free := float64(disk.Bavail) * float64(disk.Bsize); needed > 0 && needed+reserve > free {
		return fmt.Errorf("%.0f MiB are needed and %.0f MiB are free: %w", (needed+reserve)/mebibyte, free/mebibyte, unix.ENOSPC)
	}
	return nil
}

// explain adds the remedy to the error of a full disk. Distribution does not wrap its causes, so it checks the text.
func (s *store) explain(err error) error {
	if text := err.Error(); strings.Contains(text, unix.ENOSPC.Error()) || strings.Contains(text, unix.EDQUOT.Error()) {
		return fmt.Errorf("%w; free some space on the disk of %s, for example with `regent store gc`", err, s.directory)
	}
	return err
}

func (s *store) readManifest(wanted digest.Digest) (*manifest, error) {
	if err := wanted.Validate(); err != nil {
		return nil, err
	}
	file, err := os.Open(s.blobFile(wanted))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return parseManifest(file, wanted)
}

func (s *store) putManifest(ctx context.Context, r repository, m *manifest) error {
	repository, err := s.open(ctx, r)
	if err != nil {
		return err
	}
	manifests, err := repository.Manifests(ctx, storage.SkipLayerVerification())
	if err != nil {
		return err
	}
	_, err = manifests.Put(ctx, m.Manifest)
	return err
}

// putBlob stores content if it matches the descriptor, and otherwise leaves nothing. It reports the growing file.
func (s *store) putBlob(r repository, blob v1.Descriptor, content io.Reader, started func(file string)) error {
	ctx := context.Background()
	repository, err := s.open(ctx, r)
	if err != nil {
		return err
	}
	writer, err := repository.Blobs(ctx).Create(ctx)
	if err != nil {
		return err
	}
	upload := filepath.Join(s.directory, "docker/registry/v2/repositories", r.name(), "_uploads", writer.ID())
	defer os.RemoveAll(upload)
	started(filepath.Join(upload, "data"))
	size, err := writer.ReadFrom(content)
	if err == nil && size != blob.Size {
		err = fmt.Errorf("the registry sent %d of %d bytes", size, blob.Size)
	}
	if err == nil {
		_, err = writer.Commit(ctx, blob)
	}
	if err != nil {
		_ = writer.Cancel(ctx)
	}
	return err
}

// publish makes an image known in a repository by its digest, and by its tag if it has one.
func (s *store) publish(r repository, tag string, top *manifest) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.putManifest(ctx, r, top); err != nil || tag == "" {
		return err
	}
	repository, err := s.open(ctx, r)
	if err != nil {
		return err
	}
	return repository.Tags(ctx).Tag(ctx, tag, v1.Descriptor{Digest: top.digest})
}

// lookUp returns the digest that a repository has published for a request, or "".
func (s *store) lookUp(ctx context.Context, r repository, wanted request) digest.Digest {
	repository, err := s.open(ctx, r)
	if err != nil {
		return ""
	}
	if wanted.tag != "" {
		tagged, _ := repository.Tags(ctx).Get(ctx, wanted.tag)
		return tagged.Digest
	}
	if manifests, err := repository.Manifests(ctx); err == nil {
		if exists, _ := manifests.Exists(ctx, wanted.digest); exists {
			return wanted.digest
		}
	}
	return ""
}

// mount links a stored blob into a repository.
type mount struct {
	from reference.Canonical
	blob v1.Descriptor
}

func (m mount) Apply(options any) error {
	if create, ok := options.(*distribution.CreateOptions); ok {
		create.Mount.ShouldMount, create.Mount.From, create.Mount.Stat = true, m.from, &m.blob
	}
	return nil
}

func (s *store) serveBlob(w http.ResponseWriter, r *http.Request, from repository, blob v1.Descriptor) error {
	ctx := r.Context()
	repository, err := s.open(ctx, from)
	if err != nil {
		return err
	}
	blobs := repository.Blobs(ctx)
	// The blob may have come with another image, or from a bundle.
	if _, err := blobs.Stat(ctx, blob.Digest); err != nil {
		canonical, err := reference.WithDigest(repository.Named(), blob.Digest)
		if err != nil {
			return err
		}
		if _, err := blobs.Create(ctx, mount{canonical, blob}); !errors.As(err, &distribution.ErrBlobMounted{}) {
			return fmt.Errorf("cannot link %s: %v", canonical, err)
		}
	}
	return blobs.ServeBlob(ctx, w, r, blob.Digest)
}

// writeFile replaces a file atomically.
func writeFile(path string, content []byte) error {
	file, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(content)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
