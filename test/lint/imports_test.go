package lint

import (
	"encoding/json"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/tarbitrator/tarbitrator/"

// layers lists the packages from the bottom up. A package may import only packages in lower layers.
// A name that ends in /... stands for a whole subtree, whose packages may import each other.
var layers = [][]string{
	{"internal/id", "internal/printable", "internal/rate", "internal/hlc", "internal/conf", "internal/sql", "internal/alarm", "internal/connlimit", "internal/version", "internal/unpack", "internal/loop", "internal/level", "balance", "client"},
	{"internal/checkfile", "internal/journal", "internal/keyfile", "internal/logqueue", "internal/loglimit", "internal/jobs", "internal/mounts", "internal/owner", "vnode/dedup", "backup"},
	{"internal/wal/...", "internal/membership", "consensus/peer", "vnode/store"},
	{"consensus/core", "arbitrator", "internal/probe", "vnode/fault"},
	{"consensus", "vnode/block"},
	{"mnode/meta", "vnode/catalog", "vnode/statedir"},
	{"mnode/command", "vnode/scan", "vnode/op"},
	{"mnode/plan", "vnode/apply"},
	{"replication/delta", "node/split/shipper"},
	{"mnode", "vnode"},
	{"node/outcome", "node/host/record", "node/status", "node/disk", "node/clock"},
	{"node/host", "node/memory"},
	{"node/route", "node/query/expr"},
	{"node/access"},
	{"node/ingest", "node/backup"},
	{"node/query", "node/recovery", "node/split", "replication"},
	{"node/pipes"},
	{"node/api"},
	{"node/api/rest", "node/api/pipe", "node/api/ws", "node/api/line", "node/api/console"},
	{"node"},
	{"cli/..."},
	{"cmd/tnode", "cmd/tarbitrator"},
}

// basePackages lists the packages that all other packages in layer 0 may import.
var basePackages = []string{"internal/id", "internal/printable", "internal/rate"}

// forbiddenDeps holds rules that apply however the layers are arranged: a package must not depend
// on any of those listed for it, even indirectly.
var forbiddenDeps = map[string][]string{
	"cmd/tarbitrator": {
		module + "node", module + "mnode", module + "vnode", module + "internal/sql",
		"github.com/dgraph-io/badger/v4",
	},
	"arbitrator":     {module + "consensus", module + "vnode", module + "mnode"},
	"consensus":      {module + "arbitrator"},
	"consensus/core": {module + "arbitrator"},
	"vnode":          {module + "mnode"},
	"mnode":          {module + "vnode"},
	"consensus/peer": {module + "consensus"},
	"client":         {module},
	"balance":        {module + "internal/wal", module + "vnode/store", module + "internal/sql", module + "internal/conf"},
}

// allowedImporters lists, for some third-party libraries, the only packages that may import them.
var allowedImporters = map[string][]string{
	"github.com/dgraph-io/badger/": {"vnode/store"},
	"github.com/hashicorp/serf":    {"internal/membership"},
	"github.com/hashicorp/member":  {"internal/membership"},
	"go.etcd.io/raft/":             {"consensus/core", "consensus/peer", "arbitrator"},
}

type pkg struct {
	ImportPath, Name, Doc string
	Imports, Deps         []string
}

func listPackages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Name,Doc,Imports,Deps", "./...")
	cmd.Dir = "../.."
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var pkgs []pkg
	for dec := json.NewDecoder(out); ; {
		var p pkg
		if err := dec.Decode(&p); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		p.ImportPath = strings.TrimPrefix(p.ImportPath, module)
		pkgs = append(pkgs, p)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	return pkgs
}

// layerPosition is the layer of a package and, if it is listed by a /... pattern, its subtree.
type layerPosition struct {
	layer  int
	family string
}

func layerOf(name string) (layerPosition, bool) {
	for i, names := range layers {
		for _, n := range names {
			if n == name {
				return layerPosition{layer: i}, true
			}
			if family, ok := strings.CutSuffix(n, "/..."); ok && (name == family || strings.HasPrefix(name, family+"/")) {
				return layerPosition{i, family}, true
			}
		}
	}
	return layerPosition{}, false
}

// isTestPackage reports whether a package is under test/. The layers do not apply to those.
func isTestPackage(name string) bool { return name == "test" || strings.HasPrefix(name, "test/") }

func TestImportsPointDown(t *testing.T) {
	for _, p := range listPackages(t) {
		if isTestPackage(p.ImportPath) {
			continue
		}
		importer, ok := layerOf(p.ImportPath)
		if !ok {
			t.Errorf("%s is in no layer: add it to layers", p.ImportPath)
			continue
		}
		for _, imp := range p.Imports {
			name, ours := strings.CutPrefix(imp, module)
			if !ours {
				continue
			}
			imported, ok := layerOf(name)
			sameFamily := imported.family != "" && imported.family == importer.family
			fromBase := importer.layer == 0 && slices.Contains(basePackages, name)
			if !ok || (imported.layer >= importer.layer && !sameFamily && !fromBase) {
				t.Errorf("%s must not import %s: imports point down", p.ImportPath, name)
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

func TestPackageDocs(t *testing.T) {
	for _, p := range listPackages(t) {
		program := isTestPackage(p.ImportPath) && p.Name == "main"
		if p.Doc == "" && !program {
			t.Errorf("package %s has no doc comment", p.ImportPath)
		}
	}
}
