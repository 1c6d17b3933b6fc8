package lint

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A decoder is a function that parses external bytes or text. It is recognized by the functions
// that it calls, or by its name and parameter types.
var (
	decodingCall = regexp.MustCompile(`^(binary\.(Little|Big)Endian\.Uint\d+|binary\.(Uvarint|Varint|ReadUvarint|Read|Decode)` +
		`|(json|proto|xml|gob)\.(Unmarshal|NewDecoder)|(hex|base64\.\w+)\.(Decode\w*|NewDecoder)` +
		`|unpack\.From|strconv\.(Parse\w+|Atoi|Unquote)|fmt\.[SF]?[Ss]can\w*|time\.Parse\w*|url\.Parse\w*)$`)
	decoderName  = regexp.MustCompile(`^([pP]arse|[dD]ecode|[uU]nmarshal)`)
	decoderInput = regexp.MustCompile(`^(\[\]byte|string|io\.Reader|\*http\.Request)$`)
)

// notFuzzed maps each decoder that needs no fuzz test to the reason.
var notFuzzed = map[string]string{
	"arbitrator.Server.Run":                             random,
	"node/host/record.randomUint64":                     random,
	"consensus/core.Machine.readsConfirmed":             "a number that it passed to Raft itself",
	"internal/level.OfField":                            "struct tags in the program itself",
	"mnode.Mnode.snapshotIndexes":                       "names of its own files",
	"vnode/statedir.Dirs.states":                        "names of its own directories",
	"node/host.ListOldFiles":                            "names of its own directories",
	"vnode/catalog.WalkObjects":                         "it needs a store, so the fuzz tests of vnode cover it",
	"node/query/exec.pageScan.tableSet":                 "a hash that it has computed itself",
	"node/query/exec.sortByPrefix":                      eightBytes,
	"node/query/exec.runFinder.find":                    eightBytes,
	"internal/col.EqualPrefix":                          eightBytes,
	"node/query/expr.binBounds":                         "it needs tables, so FuzzQuery in node/query covers it",
	"cli/csvfile.csvCodec.parseTime":                    throughCodec,
	"cli/csvfile/detect.periodOf":                       throughImport,
	"cli/csvfile/detect.kindOf":                         throughImport,
	"cli/csvfile/detect.ParseHeaderFlag":                "package scan splits it",
	"cli/csvfile/convert.parseNumber":                   throughImport,
	"cli/csvfile.ClusterZone":                           "an offset that the cluster has formatted",
	"node/api/influxql.parse":                           "FuzzInfluxQL in node/query covers it, with tables",
	"node/api/influxql.valueAt":                         "a number that it has formatted itself",
	"node/query/expr.isInteger":                         "only whether strconv accepts a text",
	"node/query/plan.isNumeral":                         "only whether strconv accepts a text",
	"node/limits/regexcost.Bytes":                       "digits, matched by a pattern first",
	"node/query/expr.compileFromBase64":                 functionTable,
	"node/query/expr.timePattern.read":                  functionTable,
	"node/query/expr.offsetZone":                        functionTable,
	"cli/backups.sequence":                              "names of its own directories, matched by a pattern first",
	"node/api.serveSetting":                             "encoding/json decodes two strings from the machine's root",
	"node/api.backupHandler.restoreRecords":             "encoding/json decodes a request of the machine's root",
	"node/api.backupHandler.addRebuild":                 "encoding/hex decodes a hash from a super user",
	"node/delivery.sentReports":                         "encoding/json decodes a setting that the program has formatted",
	"node/delivery.Service.readRecords":                 "encoding/json decodes a list that the program has formatted",
	"cli/alerts/rules.readDelay":                        "package time parses a flag of the machine's root",
	"cmd/tnode.startSchedule":                           "a number that tnode init has formatted",
	"mnode/meta.View.idSetting":                         "a number that the program has formatted",
	"cmd/tarbitrator.serveKey":                          "encoding/json decodes two strings from the machine's root",
	"cli/collector.hostURLs":                            "the standard library parses addresses that the cluster has validated",
	"cli/collector.observe":                             "a number that the cluster has formatted",
	"node.ParseConfig":                                  "FuzzParse in internal/conf covers it",
	"internal/certs.ParseCA":                            "the standard library parses a file of the machine's root",
	"node/host/invite.Token.call":                       "encoding/json decodes the response of an authenticated host",
	"examples/go.run":                                   "an example, in which encoding/json decodes three numbers",
	"cli/demo.scenario.countMissing":                    "rows that the demo wrote itself",
	"internal/owner.lookupOwner":                        fromSystem,
	"node/host/record.parseExit":                        "it compares two words that it has written itself",
	"node.usableMemory":                                 fromSystem,
	"cli/doctor.zoneVersion":                            "one word from a file of the operating system",
	"node/query.Engine.deleteOpForDefinition":           "encoding/base64 decodes what a host has encoded",
	"node.memTotal":                                     fromSystem,
	"cmd/tarbitrator.localArbitrator.Test":              plainJSON,
	"node/health/alerts.Sender.testArbitrator":          plainJSON,
	"arbitrator.Server.sighting":                        "encoding/json decodes a request of an authenticated host",
	"node/health/alerts.NewBlackouts":                   "encoding/json decodes a checksummed file that it has written itself",
	"node/health/alerts.Crashes.load":                   "encoding/json decodes a checksummed file that it has written itself",
	"cmd/tnode.clusterAlerts.Test":                      plainJSON,
	"node/health/status.Setup.alerts":                   "a time that tnode alerts has formatted",
	"cli/doctor.call":                                   plainJSON,
	"cmd/tarbitrator.fetchStatus":                       plainJSON,
	"cli/backups.Tool.requestPlan":                      plainJSON,
	"cli/backups.restoreState.send":                     plainJSON,
	"cmd/tnode.setPassword":                             plainJSON,
	"cli/demo.process.traffic":                          plainJSON,
	"node/host/hints.Gossip.fetchInfo":                  plainJSON,
	"node/data/recovery.StoppedHost.identifyArbitrator": plainJSON,
	"node/data/recovery.StoppedHost.call":               plainJSON,
	"cmd/tnode.leaseClient.send":                        plainJSON,
	"client.Client.ChecksumBetween":                     plainJSON,
	"cli/pipe.probeHTTPPort":                            plainJSON,
	"cli/pipe.Tool.open":                                "one number in a response to its own request",
	"node/host.callUnauthenticated":                     plainJSON,
	"node/query.Engine.sendAlignStep":                   plainJSON,
	"node/host.Host.exec":                               plainJSON + ", and FuzzDecodeView covers the view in it",
}

const (
	functionTable = "FuzzExpression calls it through the table of functions"
	throughCodec  = "FuzzInfer calls it through the interface codec"
	throughImport = "the fuzz tests of cli/csvfile reach it with whole files"
	random        = "random bytes"
	eightBytes    = "it compares eight bytes at once, and gives them no meaning"
	fromSystem    = "numbers from the operating system"
	plainJSON     = "encoding/json decodes a response to its own request into plain fields"
)

// Every decoder is called, directly or indirectly, by a fuzz test in its own package. Every fuzz
// test mutates its seeds.
func TestEveryDecoderIsFuzzed(t *testing.T) {
	found, exempt := 0, map[string]bool{}
	for _, p := range listPackages(t) {
		if isTestPackage(p.ImportPath) {
			continue
		}
		c := parsePackage(t, p.ImportPath)
		fuzzed := c.reachableFromFuzz()
		for o, f := range c.funcs {
			if c.isFuzzTest(f) && !mutatesSeeds(f) {
				t.Errorf("%s: %s must use its parameter only in fuzz.WithMutations", c.files.Position(f.Pos()), f.Name)
			}
			if c.inTest(f) || !isDecoder(f) {
				continue
			}
			found++
			name := p.ImportPath + "." + strings.TrimPrefix(types.ExprString(receiver(f))+"."+f.Name.Name, ".")
			if notFuzzed[name] != "" {
				exempt[name] = true
			} else if !fuzzed[o] {
				t.Errorf("%s: no fuzz test in its package calls %s, which decodes external input", c.files.Position(f.Pos()), name)
			}
		}
	}
	if found < 100 {
		t.Errorf("only %d decoders found", found)
	}
	for name := range notFuzzed {
		if !exempt[name] {
			t.Errorf("%s is listed in notFuzzed, but is no longer a decoder", name)
		}
	}
}

func isDecoder(f *ast.FuncDecl) (yes bool) {
	if decoderName.MatchString(f.Name.Name) {
		for _, p := range f.Type.Params.List {
			yes = yes || decoderInput.MatchString(types.ExprString(p.Type))
		}
	}
	ast.Inspect(f.Body, func(n ast.Node) bool {
		call, ok := n.(*ast.SelectorExpr)
		yes = yes || ok && decodingCall.MatchString(types.ExprString(call))
		return !yes
	})
	return yes
}

// receiver returns the receiver type of f, or an empty identifier if f is not a method.
func receiver(f *ast.FuncDecl) ast.Expr {
	if f.Recv == nil {
		return ast.NewIdent("")
	}
	typ := f.Recv.List[0].Type
	if pointer, ok := typ.(*ast.StarExpr); ok {
		typ = pointer.X
	}
	return typ
}

// parsedPackage is a package with its tests and those in hosttest, type-checked without its imports.
// That is enough to find the references between its functions.
type parsedPackage struct {
	files *token.FileSet
	funcs map[types.Object]*ast.FuncDecl
	uses  map[*ast.Ident]types.Object
	own   *types.Package // the package that its external tests import
}

// Import implements types.Importer.
func (c *parsedPackage) Import(path string) (*types.Package, error) {
	if c.own != nil && path == c.own.Path() {
		return c.own, nil
	}
	return nil, errors.New("not needed")
}

func parsePackage(t *testing.T, pkg string) *parsedPackage {
	t.Helper()
	c := &parsedPackage{files: token.NewFileSet(), funcs: map[types.Object]*ast.FuncDecl{}, uses: map[*ast.Ident]types.Object{}}
	names, err := filepath.Glob(filepath.Join("../..", pkg, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	namesOnHost, err := filepath.Glob(filepath.Join("../..", pkg, hostTests, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var internal, external, onHost []*ast.File
	for _, name := range append(names, namesOnHost...) {
		f, err := parser.ParseFile(c.files, name, nil, parser.SkipObjectResolution)
		switch {
		case err != nil:
			t.Fatal(err)
		case strings.HasSuffix(name, ".pb.go"):
		case f.Name.Name == hostTests:
			onHost = append(onHost, f)
		case strings.HasSuffix(f.Name.Name, "_test"):
			external = append(external, f)
		default:
			internal = append(internal, f)
		}
	}
	for _, files := range [][]*ast.File{internal, external, onHost} {
		info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: c.uses}
		config := types.Config{Importer: c, Error: func(error) {}} // imported names stay unresolved
		own, _ := config.Check(module+pkg, c.files, files, info)
		if c.own == nil {
			c.own = own
		}
		for _, f := range files {
			for _, d := range f.Decls {
				if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
					c.funcs[info.Defs[f.Name]] = f
				}
			}
		}
	}
	return c
}

func (c *parsedPackage) inTest(f *ast.FuncDecl) bool {
	return strings.HasSuffix(c.files.Position(f.Pos()).Filename, "_test.go")
}

func (c *parsedPackage) isFuzzTest(f *ast.FuncDecl) bool {
	return c.inTest(f) && f.Recv == nil && strings.HasPrefix(f.Name.Name, "Fuzz")
}

// mutatesSeeds reports whether a fuzz test uses its *testing.F only through fuzz.WithMutations.
func mutatesSeeds(f *ast.FuncDecl) bool {
	parameter, bypassed := f.Type.Params.List[0].Names[0].Name, false
	ast.Inspect(f.Body, func(n ast.Node) bool {
		if name, ok := n.(*ast.Ident); ok && name.Name == parameter {
			bypassed = true
		}
		call, ok := n.(*ast.CallExpr)
		return !ok || types.ExprString(call.Fun) != "fuzz.WithMutations"
	})
	return !bypassed
}

// reachableFromFuzz returns the functions that the package's fuzz tests reference, transitively.
func (c *parsedPackage) reachableFromFuzz() map[types.Object]bool {
	reached := map[types.Object]bool{}
	var follow func(o types.Object)
	follow = func(o types.Object) {
		f := c.funcs[o]
		if f == nil || reached[o] {
			return
		}
		reached[o] = true
		ast.Inspect(f.Body, func(n ast.Node) bool {
			if name, ok := n.(*ast.Ident); ok {
				used := c.uses[name]
				if f, ok := used.(*types.Func); ok {
					used = f.Origin()
				}
				follow(used)
			}
			return true
		})
	}
	for o, f := range c.funcs {
		if c.isFuzzTest(f) {
			follow(o)
		}
	}
	return reached
}
