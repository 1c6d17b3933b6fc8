package lint

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/tarbitrator/tarbitrator/"

// layerRow matches a row of the table of layers. Only the first row of a layer has its number.
var layerRow = regexp.MustCompile(`(?m)^ {4}[ \d]{2} {2}[a-z]\S+`)

// layers maps packages to their layers. A package may import only packages in lower layers.
// A name that ends in /... stands for a whole subtree, whose packages may import each other.
type layers map[string]int

// readLayers reads the table in docs/internals/layers.md, so that the page cannot differ from the code.
func readLayers(t *testing.T) layers {
	t.Helper()
	page, err := os.ReadFile("../../docs/internals/layers.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "# Layers")
	found, layer := layers{}, 0
	for _, row := range layerRow.FindAllString(table, -1) {
		fields := strings.Fields(row)
		if n, err := strconv.Atoi(fields[0]); err == nil {
			layer = n
		}
		found[fields[len(fields)-1]] = layer
	}
	return found
}

// basePackages lists the packages that all other packages in layer 0 may import.
var basePackages = []string{
	"internal/alloc", "internal/calendar", "internal/col", "internal/errcode", "internal/id",
	"internal/network", "internal/printable", "internal/rate", "internal/textfile",
}

// forbiddenDeps holds rules that apply however the layers are arranged: a package must not depend
// on any of those listed for it, even indirectly.
var forbiddenDeps = map[string][]string{
	"cmd/tarbitrator": {
		module + "node", module + "mnode", module + "vnode", module + "internal/col",
		"github.com/dgraph-io/badger/v4", "github.com/vishvananda/netlink", module + "docs",
	},
	"arbitrator":       {module + "consensus", module + "vnode", module + "mnode"},
	"consensus":        {module + "arbitrator"},
	"consensus/core":   {module + "arbitrator"},
	"vnode":            {module + "mnode"},
	"mnode":            {module + "vnode"},
	"node/route":       {module + "node/host"},
	"node/data/backup": {module + "node/host"},
	"node/query":       {module + "node/host", module + "node/data/backup"},
	"consensus/peer":   {module + "consensus"},
	"client":           {module},
	"balance":          {module + "internal/wal", module + "vnode/store", module + "internal/col", module + "internal/conf"},
}

// allowedImporters lists, for some libraries and the embedded manual, the only packages that may import them.
var allowedImporters = map[string][]string{
	"github.com/dgraph-io/badger/": {"vnode/store/kv"},
	"github.com/hashicorp/serf":    {"internal/gossip"},
	"github.com/hashicorp/member":  {"internal/gossip"},
	"github.com/yuin/goldmark":     {"node/api/console"},
	module + "docs":                {"node/api/console", "cmd/tnode"},
	"go.etcd.io/raft/":             {"consensus/core", "consensus/peer", "arbitrator"},
}

type pkg struct {
	ImportPath    string
	Imports, Deps []string
}

// goList returns the output of go list, which runs once for all tests.
var goList = sync.OnceValues(exec.Command("go", "list", "-C", "../..", "-json=ImportPath,Imports,Deps", "./...").Output)

func listPackages(t *testing.T) []pkg {
	t.Helper()
	out, err := goList()
	if err != nil {
		t.Fatal(err)
	}
	var pkgs []pkg
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		p.ImportPath = strings.TrimPrefix(p.ImportPath, module)
		pkgs = append(pkgs, p)
	}
	return pkgs
}

// layerPosition is the layer of a package and, if it is listed by a /... pattern, its subtree.
type layerPosition struct {
	layer  int
	family string
}

func (l layers) position(name string) (layerPosition, bool) {
	for pattern, layer := range l {
		if family, ok := strings.CutSuffix(pattern, "/..."); ok && (name == family || strings.HasPrefix(name, family+"/")) {
			return layerPosition{layer, family}, true
		}
	}
	layer, ok := l[name]
	return layerPosition{layer: layer}, ok
}

// hostTests is the name of the subdirectory that holds a package's tests on a real host.
const hostTests = "hosttest"

// isTestPackage reports whether a package is under test/, or holds only tests. The layers do not apply to those.
func isTestPackage(name string) bool {
	return name == "test" || strings.HasPrefix(name, "test/") || path.Base(name) == hostTests
}

func TestImportsPointDown(t *testing.T) {
	table := readLayers(t)
	for _, p := range listPackages(t) {
		if isTestPackage(p.ImportPath) {
			continue
		}
		importer, ok := table.position(p.ImportPath)
		if !ok {
			t.Errorf("%s is in no layer: add it to docs/internals/layers.md", p.ImportPath)
			continue
		}
		for _, imp := range p.Imports {
			name, ours := strings.CutPrefix(imp, module)
			if !ours {
				continue
			}
			imported, ok := table.position(name)
			sameFamily := imported.family != "" && imported.family == importer.family
			fromBase := importer.layer == 0 && slices.Contains(basePackages, name)
			if !ok || (imported.layer >= importer.layer && !sameFamily && !fromBase) {
				t.Errorf("%s must not import %s: imports point down", p.ImportPath, name)
			}
		}
	}
}

// folderOrder matches the lines of docs/internals/layers.md that order folders.
var folderOrder = regexp.MustCompile(`(?m)^ {4}[a-z ]+( > [a-z ]+)+$`)

// The layers alone would allow two folders to import each other.
func TestFoldersImportDown(t *testing.T) {
	page, err := os.ReadFile("../../docs/internals/layers.md")
	if err != nil {
		t.Fatal(err)
	}
	orders := folderOrder.FindAllString(string(page), -1)
	checkFolderOrder(t, "", orders[0])
	checkFolderOrder(t, "node/", orders[1])
}

// checkFolderOrder checks the imports between the folders of parent.
func checkFolderOrder(t *testing.T, parent, order string) {
	depth := map[string]int{} // 1 is the top; 0 means unlisted
	for i, folders := range strings.Split(order, ">") {
		for folder := range strings.FieldsSeq(folders) {
			depth[folder] = i + 1
		}
	}
	for _, p := range listPackages(t) {
		path, inside := strings.CutPrefix(p.ImportPath, parent)
		if !inside || isTestPackage(p.ImportPath) {
			continue
		}
		from, _, _ := strings.Cut(path, "/")
		if depth[from] == 0 {
			t.Errorf("%s is missing from the order of folders in docs/internals/layers.md", from)
		}
		for _, imp := range p.Imports {
			name, ours := strings.CutPrefix(imp, module+parent)
			to, _, _ := strings.Cut(name, "/")
			if ours && to != from && depth[to] <= depth[from] {
				t.Errorf("%s must not import %s: the folder %s is not below %s", p.ImportPath, name, to, from)
			}
		}
	}
}

func TestForbiddenDependencies(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, bad := range forbiddenDeps[p.ImportPath] {
			for _, dep := range p.Deps {
				if dep == bad || strings.HasPrefix(dep, strings.TrimSuffix(bad, "/")+"/") && !isSharedTransport(bad, dep) {
					t.Errorf("%s must never depend on %s", p.ImportPath, dep)
				}
			}
		}
		if isTestPackage(p.ImportPath) {
			continue
		}
		for engine, users := range allowedImporters {
			for _, imp := range p.Imports {
				if strings.HasPrefix(imp, engine) && !slices.Contains(users, p.ImportPath) {
					t.Errorf("%s must not import %s: only %s may", p.ImportPath, imp, strings.Join(users, ", "))
				}
			}
		}
	}
}

// isSharedTransport reports whether dep is the one package below a forbidden one that is shared by
// design: the transport, which both consensus and the arbitrator use.
func isSharedTransport(bad, dep string) bool {
	return bad == module+"consensus" && dep == module+"consensus/peer"
}

// maxCopies limits the packages that the go command compiles again for the tests of another package.
const maxCopies = 10

// If a package has internal tests, its external tests need a second copy of every package that
// lies between them and it. For a test on a real host, that is much of the product.
func TestPackagesAreCompiledOnce(t *testing.T) {
	const format = "{{if .ForTest}}{{.ForTest}} {{.ImportPath}}{{end}}"
	out, err := exec.Command("go", "list", "-C", "../..", "-test", "-deps", "-f", format, "./...").Output()
	if err != nil {
		t.Fatal(err)
	}

	var copies []string
	for line := range strings.Lines(strings.ReplaceAll(string(out), module, "")) {
		fields := strings.Fields(line)
		tested, compiled := fields[0], fields[1]
		if compiled == tested || compiled == tested+"_test" {
			continue
		}
		copies = append(copies, compiled+" for "+tested)

		// The tests of promapi compare its unexported results with those of Prometheus's engine.
		if compiled == "node" && tested != "node/api/promapi" {
			t.Errorf("%s has internal tests and tests on a real host: move the latter to %[1]s/%s", tested, hostTests)
		}
	}
	if len(copies) > maxCopies {
		t.Errorf("%d packages are compiled again, want at most %d: %s", len(copies), maxCopies, strings.Join(copies, ", "))
	}
}
