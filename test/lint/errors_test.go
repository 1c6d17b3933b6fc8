package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"
)

// classifiedPackages lists the packages whose errors can end a client's statement or a call between
// hosts. errorTables lists the files that classify those errors.
var (
	classifiedPackages = []string{"consensus", "consensus/peer", "vnode", "vnode/fault", "vnode/block", "vnode/catalog", "vnode/op", "vnode/scan", "vnode/apply", "replication/delta", "node/split/shipper", "mnode", "mnode/meta", "mnode/command", "mnode/plan", "outcome", "node/host", "node/host/record", "node/health/status", "node/route", "node/access", "node/ingest", "node/data/backup", "node/query/expr", "node/query", "node/data/undo", "node/api"}
	errorTables        = []string{"outcome/table.go", "node/api/codes.go"}
)

// unclassifiedErrors maps each error that needs no row in those tables to the reason.
var unclassifiedErrors = map[string]string{
	"peer.ErrSelf":           handshakeOnly,
	"peer.ErrNeedsKey":       handshakeOnly,
	"peer.ErrOtherCluster":   handshakeOnly,
	"peer.ErrOtherKey":       handshakeOnly,
	"peer.ErrOtherSecret":    handshakeOnly,
	"peer.ErrOutdated":       handshakeOnly,
	"route.ErrBadResponse":   "it has no code of its own, and is reported with its text",
	"scan.ErrStop":           "it ends a read early, and does not reach a client",
	"apply.ErrSkipsDiffer":   "it stops a replica, as the cause of a consensus.ApplyError",
	"record.ErrStaleWAL":     "it prevents the start",
	"api.ErrDefaultPassword": "it is an ErrAuthFailed",

	"command.ErrStalePlacement": "the mnode master retries until the placement is valid",
}

const handshakeOnly = "it prevents a connection, before any call is made"

// Every exported error appears exactly once in the tables. An unlisted error would be reported as a
// refusal, even if the operation had taken effect.
func TestEveryErrorIsClassified(t *testing.T) {
	rows := map[string]int{}
	for _, name := range errorTables {
		for _, of := range errorsIn(t, name) {
			rows[of]++
		}
	}
	found := 0
	for _, pkg := range classifiedPackages {
		c := parsePackage(t, pkg)
		for _, name := range c.own.Scope().Names() {
			v, ok := c.own.Scope().Lookup(name).(*types.Var)
			if !ok || !strings.HasPrefix(name, "Err") || strings.HasSuffix(c.files.Position(v.Pos()).Filename, "_test.go") {
				continue
			}
			found++
			full := path.Base(pkg) + "." + name
			switch exempt := unclassifiedErrors[full] != ""; {
			case exempt && rows[full] > 0:
				t.Errorf("%s is exempt, but appears in a table", full)
			case !exempt && rows[full] != 1:
				t.Errorf("%s: %s is in %d rows of %s, want 1", c.files.Position(v.Pos()), full, rows[full], strings.Join(errorTables, " and "))
			}
		}
	}
	if found < 40 {
		t.Errorf("only %d errors found", found)
	}
}

// errorsIn returns the errors in the rows of a file's tables, such as err: consensus.ErrLost.
func errorsIn(t *testing.T, file string) (names []string) {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), "../../"+file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		field, ok := n.(*ast.KeyValueExpr)
		if !ok || types.ExprString(field.Key) != "err" {
			return true
		}
		name := types.ExprString(field.Value)
		if !strings.Contains(name, ".") {
			name = f.Name.Name + "." + name
		}
		names = append(names, name)
		return true
	})
	return names
}
