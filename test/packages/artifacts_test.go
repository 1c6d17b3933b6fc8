package packages

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"debug/buildinfo"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
)

var release = flag.Bool("release", false, `test the output of "make release" instead of that of "make test-packages"`)

// artifacts returns the absolute paths of the built files that match pattern. There must be at least one.
func artifacts(t *testing.T, pattern string) []string {
	t.Helper()
	dir := "bin/packages/now"
	if *release {
		dir = "bin/release"
	}
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(shLocal(t, "pwd")), dir, pattern))
	if err != nil || len(files) == 0 {
		t.Fatalf("no %s in %s: %v", pattern, dir, err)
	}
	return files
}

// artifact is like artifacts, for a pattern that matches exactly one file.
func artifact(t *testing.T, pattern string) string {
	t.Helper()
	files := artifacts(t, pattern)
	if len(files) != 1 {
		t.Fatalf("%s matches %q, want one file", pattern, files)
	}
	return files[0]
}

// unpack returns a directory with the files of an artifact. For an image, it is the root file
// system of an OCI runtime bundle.
func unpack(t *testing.T, file string) string {
	t.Helper()
	command := map[string]string{
		".deb": `dpkg-deb -x "$file" rootfs`,
		".rpm": `mkdir rootfs; cd rootfs; rpm2cpio "$file" | cpio -id --no-absolute-filenames`,
		".gz":  `mkdir rootfs; tar -xf "$file" -C rootfs --strip-components=1`,
		".tar": `skopeo --insecure-policy copy "docker-archive:$file" oci:../layout:image; umoci unpack --image ../layout:image .`,
	}[filepath.Ext(file)]
	bundle := filepath.Join(t.TempDir(), "bundle")
	shLocal(t, fmt.Sprintf("file='%s'; mkdir '%s'; cd '%[2]s'; %s", file, bundle, command))
	return filepath.Join(bundle, "rootfs")
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestArtifactContents checks the notices, the SBOM and the links of every package, tarball and
// image, and that no file reveals how this machine obtains modules.
func TestArtifactContents(t *testing.T) {
	t.Parallel()
	private := privateStrings(t)
	for _, file := range slices.Concat(artifacts(t, "*.deb"), artifacts(t, "*.rpm"), artifacts(t, "*.tar.gz"), artifacts(t, "*.tar")) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			root, programs := unpack(t, file), 0
			err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				data := read(t, path)
				for _, text := range private {
					if bytes.Contains(data, []byte(text)) {
						t.Errorf("%s contains %s", path, text)
					}
				}
				switch {
				case filepath.Ext(path) == ".md":
					checkLinks(t, path, string(data))
				case bytes.HasPrefix(data, []byte("\x7fELF")):
					programs++
					checkProgram(t, root, path)
				}
				return nil
			})
			if err != nil || programs == 0 {
				t.Errorf("%d programs found, error %v", programs, err)
			}
		})
	}
}

// privateStrings returns the module cache and the proxies of this machine.
func privateStrings(t *testing.T) []string {
	found := []string{strings.TrimSpace(shLocal(t, "go env GOMODCACHE"))}
	proxies := shLocal(t, `echo "$(go env GOPROXY)" "$HTTPS_PROXY" "$https_proxy" | tr ',|' '  '`)
	for proxy := range strings.FieldsSeq(proxies) {
		if u, err := url.Parse(proxy); err == nil && u.Host != "" {
			found = append(found, "//"+u.Host)
		}
	}
	return found
}

// relativeLink matches a Markdown link to another file, and captures its path.
var relativeLink = regexp.MustCompile(`\]\(([^):#]+)[)#]`)

func checkLinks(t *testing.T, path, page string) {
	for _, m := range relativeLink.FindAllStringSubmatch(page, -1) {
		if _, err := os.Stat(filepath.Join(filepath.Dir(path), m[1])); err != nil {
			t.Errorf("%s has a dead link to %s", path, m[1])
		}
	}
}

// A component is third-party code in a program.
type component struct {
	name, version string
	dir           string // its source
}

// componentsOf lists the components of a program, independently of the tool that wrote the notices.
func componentsOf(t *testing.T, program string) []component {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	list := []component{{"std", info.GoVersion, strings.TrimSpace(shLocal(t, "go env GOROOT"))}}
	if bytes.Contains(read(t, program), []byte("leeoniya/uPlot")) {
		list = append(list, component{name: "uplot", dir: "../../node/api/console/assets/uplot"})
	}
	command := "go list -m -f '{{.Dir}}'"
	for _, module := range info.Deps {
		command += " " + module.Path
	}
	dirs := strings.Split(shLocal(t, command), "\n")
	for i, module := range info.Deps {
		list = append(list, component{module.Path, module.Version, dirs[i]})
	}
	return list
}

// checkProgram checks that the notices and the SBOM below root cover every component of a program.
func checkProgram(t *testing.T, root, program string) {
	name := filepath.Base(program)
	prefix := filepath.Join(root, "usr/share", name, name)
	if filepath.Dir(program) == root { // a tarball
		prefix = program
	}
	notices, sbom := string(read(t, prefix+"-notices.txt")), read(t, prefix+".cdx.json")
	if sum := sha256.Sum256(read(t, program)); !bytes.Contains(sbom, fmt.Appendf(nil, "%x", sum)) {
		t.Errorf("the SBOM lacks the checksum of %s", name)
	}
	type entry struct {
		Name, Version string
		Licenses      []any
	}
	var bom struct{ Components []entry }
	if err := json.Unmarshal(sbom, &bom); err != nil {
		t.Fatal(err)
	}
	for _, c := range componentsOf(t, program) {
		listed := slices.ContainsFunc(bom.Components, func(e entry) bool {
			return e.Name == c.name && strings.HasPrefix(e.Version, c.version) && len(e.Licenses) > 0
		})
		if !listed {
			t.Errorf("the SBOM of %s lacks %s %s or its licence", name, c.name, c.version)
		}
		_, section, _ := strings.Cut(notices, "\nComponent: "+c.name+" "+c.version)
		section, _, _ = strings.Cut(section, "\nComponent: ")
		checkNotice(t, c, section)
	}
}

// checkNotice checks one component's section of the notices.
func checkNotice(t *testing.T, c component, section string) {
	files, err := filepath.Glob(c.dir + "/[LCN][IO][CPT][EYI]*") // LICENSE, COPYING and NOTICE, with any suffix
	// A directory of this name has only the generic texts (https://reuse.software).
	files = slices.DeleteFunc(files, func(file string) bool { return filepath.Base(file) == "LICENSES" })
	if err != nil || len(files) == 0 {
		t.Errorf("%s has no licence file: %v", c.name, err)
	}
	for _, file := range files {
		if !strings.Contains(section, string(bytes.TrimSpace(read(t, file)))) {
			t.Errorf("the notices lack the text of %s", file)
		}
	}
	if strings.Contains(section, "Mozilla Public License") && !strings.Contains(section, c.name+"@"+c.version) {
		t.Errorf("the notices do not say where to get the source of %s", c.name)
	}
}

// The guides tell users to install these files on a data host, which has no source tree.
func TestArtifactHasExamples(t *testing.T) {
	t.Parallel()
	for _, file := range artifacts(t, "tnode_*.deb") {
		shLocal(t, "cd "+unpack(t, file)+"/usr/share/tnode/examples; test -x rclone/offsite-backup; ls telegraf/telegraf.service mosquitto/queue.conf")
	}
}

func TestImageCertificates(t *testing.T) {
	t.Parallel()
	for _, image := range artifacts(t, "*-image-*.tar") {
		text := read(t, filepath.Join(unpack(t, image), "etc/ssl/certs/ca-certificates.crt"))
		if n := bytes.Count(text, []byte("BEGIN CERTIFICATE")); n < 50 || !x509.NewCertPool().AppendCertsFromPEM(text) {
			t.Errorf("%s has %d CA certificates, want at least 50 that can be parsed", image, n)
		}
	}
}

// TestSignature signs a release, and verifies it with the commands of the guide.
func TestSignature(t *testing.T) {
	t.Parallel()
	_, commands, _ := strings.Cut(docs.Read(t, "guides/operate/packages.md#verify-a-release"), "```sh\n")
	commands, _, _ = strings.Cut(commands, "```")
	for change, want := range map[string]string{
		"":                                 "accepted",
		"echo two >file":                   "refused",
		`sha256sum ../key >>SHA256SUMS`:    "refused",
		`"$checksums" . ../some-other-key`: "refused",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "verify"), []byte(commands), 0o600); err != nil {
			t.Fatal(err)
		}
		out := shLocal(t, "checksums=$PWD/packaging/checksums; cd "+dir+`
			for key in key some-other-key; do ssh-keygen -q -t ed25519 -N '' -f $key; done
			mkdir release; cd release; echo one >file; "$checksums" . ../key
			`+change+`
			cp ../key.pub release-key.pub
			sh -e ../verify && echo accepted || echo refused`)
		if !strings.HasSuffix(out, want+"\n") {
			t.Errorf("after %q, want %s:\n%s", change, want, out)
		}
	}
}
