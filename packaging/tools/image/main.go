// Command image packs a program into a container image, without a container engine.
//
// Usage, in the root of the repository:
//
//	image PROGRAM VERSION ARCH OUTPUT
//
// PROGRAM is the path of tnode or tarbitrator, next to its notices and its SBOM. The image of tnode
// also takes tarbitrator from that directory. OUTPUT gets the format of "docker save", which Podman
// and old versions of Docker can load too. All timestamps are SOURCE_DATE_EPOCH.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// user is the numeric user and group of the process. Distroless images use the same number.
const user = 65532

// A spec holds what differs between the images. Neither needs time zone files, because tnode
// embeds them. Neither declares a volume: an anonymous one would pass the check at startup, and
// be lost with its container.
type spec struct {
	programs []string
	args     []string
	ports    map[string]struct{}
	dirs     map[string]file // by path; a new named volume copies the owner and the mode
	home     string          // also the working directory
}

var (
	privateDir = file{mode: 0o700, owner: user}
	// configDir is readable by all, because a container that runs as another user still looks for its files there.
	configDir = file{mode: 0o755, owner: user}
)

var specs = map[string]spec{
	"tarbitrator": {
		programs: []string{"tarbitrator"},
		ports:    map[string]struct{}{"6042/tcp": {}},
		dirs:     map[string]file{"etc/tarbitrator/": configDir, "var/lib/tarbitrator/": privateDir},
		home:     "/",
	},
	"tnode": {
		programs: []string{"tnode", "tarbitrator"}, // tnode demo starts both
		args:     []string{"start"},
		ports:    map[string]struct{}{"6030/tcp": {}, "6031/tcp": {}, "6031/udp": {}, "6041/tcp": {}},
		dirs: map[string]file{
			"etc/tnode/":     configDir,
			"var/lib/tnode/": privateDir,
			"var/log/tnode/": privateDir,
			"tmp/":           {mode: 0o1777},
		},
		home: "/tmp", // for the shell's history, and the checkpoints of import and migrate
	},
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 5 {
		log.Fatal("usage: image PROGRAM VERSION ARCH OUTPUT")
	}
	if err := write(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		log.Fatalf("build image %s: %v", os.Args[4], err)
	}
}

func write(binary, version, arch, output string) error {
	seconds, err := strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)
	if err != nil {
		return fmt.Errorf("read SOURCE_DATE_EPOCH: %w", err)
	}
	created := v1.Time{Time: time.Unix(seconds, 0).UTC()}
	program := path.Base(binary)
	tag, err := name.NewTag(program + ":" + strings.NewReplacer("+", "-", "~", "-").Replace(version))
	if err != nil {
		return err
	}
	files, err := contents(binary)
	if err != nil {
		return err
	}
	layer, err := pack(files, created.Time)
	if err != nil {
		return err
	}
	config := &v1.ConfigFile{
		OS: "linux", Architecture: arch, Created: created, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:         fmt.Sprintf("%d:%d", user, user),
			Entrypoint:   []string{"/usr/bin/" + program},
			Cmd:          specs[program].args,
			Env:          []string{"PATH=/usr/bin", "HOME=" + specs[program].home, "REQUIRE_VOLUME=1"}, // see internal/mounts
			WorkingDir:   specs[program].home,
			ExposedPorts: specs[program].ports,
			Labels:       map[string]string{"org.opencontainers.image.title": program, "org.opencontainers.image.version": version},
		},
	}
	if arch == "arm" {
		config.Variant = "v" + os.Getenv("GOARM")
	}
	image, err := mutate.ConfigFile(empty.Image, config)
	if err != nil {
		return err
	}
	image, err = mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created, CreatedBy: "packaging/build"}})
	if err != nil {
		return err
	}
	return tarball.WriteToFile(output, tag, image)
}

// A file is a regular file or a directory of the image.
type file struct {
	data  []byte
	mode  int64
	owner int
}

// contents returns the files of a program's image by path. The path of a directory ends with a slash.
func contents(binary string) (map[string]file, error) {
	spec := specs[path.Base(binary)]
	files := maps.Clone(spec.dirs)
	for _, program := range spec.programs {
		if err := addProgram(files, path.Join(path.Dir(binary), program)); err != nil {
			return nil, err
		}
	}
	files["etc/ssl/certs/ca-certificates.crt"] = file{data: certificates(), mode: 0o644}

	for _, child := range slices.Collect(maps.Keys(files)) {
		for dir := path.Dir(path.Clean(child)); dir != "."; dir = path.Dir(dir) {
			files[dir+"/"] = file{mode: 0o755}
		}
	}
	return files, nil
}

// addProgram adds a program to files, with its licence, its notices and its SBOM.
func addProgram(files map[string]file, binary string) error {
	program := path.Base(binary)
	share := "usr/share/" + program + "/"
	for to, from := range map[string]string{
		"usr/bin/" + program:             binary,
		share + "LICENSE":                "LICENSE",
		share + program + "-notices.txt": binary + "-notices.txt",
		share + program + ".cdx.json":    binary + ".cdx.json",
	} {
		data, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		f := file{data: data, mode: 0o644}
		if from == binary {
			f.mode = 0o755
		}
		files[to] = f
	}
	return nil
}

// certificatesNotice precedes the certificates. PEM decoders ignore it.
const certificatesNotice = `# The CA certificates of Mozilla's NSS, from the Go module golang.org/x/crypto/x509roots/fallback.
# They are available under MPL-2.0 (https://mozilla.org/MPL/2.0/). Their source is
# lib/ckfw/builtins/certdata.txt in https://hg.mozilla.org/projects/nss.
`

// certificates returns Mozilla's CA certificates as PEM. They come from a module, so that the image
// does not depend on the build machine. Those with constraints are omitted, because PEM cannot express them.
func certificates() []byte {
	text := []byte(certificatesNotice)
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}

// pack returns a layer with files.
func pack(files map[string]file, modified time.Time) (v1.Layer, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		f := files[name]
		header := &tar.Header{Name: name, Size: int64(len(f.data)), Mode: f.mode, Uid: f.owner, Gid: f.owner, ModTime: modified}
		if err := w.WriteHeader(header); err != nil { // it derives the type from the name
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
	return tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
}
