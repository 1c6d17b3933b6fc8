package hosttest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/big"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A testCase is one line of a file in testdata/cases. The README there describes the fields.
type testCase struct {
	ID, About, SQL string
	Setup, Columns []string
	Rows           [][]any
	Ordered        bool
	Approx         float64
	Error          int
	Says, As, Zone string
}

var (
	readOnly     = regexp.MustCompile(`(?i)^\s*(SELECT|SHOW|DESC|DESCRIBE)\b`)
	describe     = regexp.MustCompile(`(?i)^\s*DESC(RIBE)?\b`)
	databaseName = regexp.MustCompile(`\$db\w*`)
	createUser   = regexp.MustCompile(`(?i)\bCREATE USER (\$db\w*)`)
)

// groupsPerHost keeps the metadata small. It remembers dropped databases, and is encoded for each change.
const groupsPerHost = 25

// TestCases sends the hand-written cases through the REST API.
func TestCases(t *testing.T) {
	t.Parallel()
	var host *programs.Process
	for i, group := range loadCases(t) {
		if i%groupsPerHost == 0 {
			if host != nil {
				host.Stop()
			}
			host = testhost.Start(t, "dropGrace 0").Hosts[0]
		}
		db := &database{host: host, name: fmt.Sprintf("case%03d", i)}
		for _, c := range group {
			t.Run(c.ID, func(t *testing.T) {
				db.setUp(t, c.Setup)
				if err := db.check(c, db.run(t, c, c.Error != 0)); err != nil {
					t.Errorf("%s\n%s\n%v", c.About, c.SQL, err)
				}
			})
		}
		db.drop(t, group)
	}
}

// loadCases returns the cases in groups that can share a database: read-only cases with the same
// setup form one group, and every other case has its own.
func loadCases(t *testing.T) (groups [][]testCase) {
	files, _ := filepath.Glob("testdata/cases/*.jsonl")
	if len(files) == 0 {
		t.Fatal("no cases in testdata")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		d.DisallowUnknownFields()
		for d.More() {
			c := testCase{Ordered: true}
			if err := d.Decode(&c); err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			i := slices.IndexFunc(groups, func(g []testCase) bool {
				return slices.Equal(g[0].Setup, c.Setup) && readOnly.MatchString(g[0].SQL) && readOnly.MatchString(c.SQL)
			})
			if i < 0 {
				i, groups = len(groups), append(groups, nil)
			}
			groups[i] = append(groups[i], c)
		}
	}
	return groups
}

// A database belongs to one group of cases. The first case that runs creates it.
type database struct {
	host     *programs.Process
	name     string
	created  bool
	setupErr error
}

type response struct {
	Code    int
	Desc    string
	Columns [][]any `json:"column_meta"`
	Data    [][]any
}

func (db *database) expand(text string) string { return strings.ReplaceAll(text, "$db", db.name) }

// run is like post, but awaits a statement that continues in the background. One that must fail is then
// sent again, to learn the reason.
func (db *database) run(t *testing.T, c testCase, mustFail bool) response {
	r := db.post(t, c)
	if r.Code == 0 || !programs.AwaitBackground(t, programs.Dial(t, db.host), &client.Error{Code: r.Code, Text: r.Desc}) {
		return r
	}
	if mustFail {
		return db.post(t, c)
	}
	return response{}
}

// post sends the statement of c, with its account and time zone.
func (db *database) post(t *testing.T, c testCase) (r response) {
	target := fmt.Sprintf("http://%s/rest/sql/%s?conn_tz=%s", db.host.HTTP, db.name, url.QueryEscape(cmp.Or(c.Zone, "UTC")))
	req, err := http.NewRequest(http.MethodPost, target, strings.NewReader(db.expand(c.SQL)))
	if err != nil {
		t.Fatal(err)
	}
	user, password, _ := strings.Cut(cmp.Or(db.expand(c.As), "root:taosdata"), ":")
	req.SetBasicAuth(user, password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatalf("%s: %v", c.SQL, err)
	}
	defer resp.Body.Close()
	d := json.NewDecoder(resp.Body)
	d.UseNumber()
	if err := d.Decode(&r); err != nil {
		t.Fatalf("%s: %v", c.SQL, err)
	}
	return r
}

func (db *database) setUp(t *testing.T, setup []string) {
	if !db.created {
		db.created = true
		for _, line := range append([]string{"CREATE DATABASE $db KEEP 36500"}, setup...) {
			statement, mustFail := strings.CutPrefix(line, "!")
			if r := db.run(t, testCase{SQL: statement}, mustFail); (r.Code != 0) != mustFail {
				db.setupErr = fmt.Errorf("setup %s: code 0x%04X %s", line, r.Code, r.Desc)
				break
			}
		}
	}
	if db.setupErr != nil {
		t.Fatal(db.setupErr)
	}
}

// drop removes the users and databases that a group may have created.
func (db *database) drop(t *testing.T, group []testCase) {
	if !db.created {
		return
	}
	text := fmt.Sprint("$db ", group[0].Setup, group[0].SQL)
	for _, match := range createUser.FindAllStringSubmatch(text, -1) {
		db.post(t, testCase{SQL: "DROP USER " + match[1]})
	}
	for _, name := range databaseName.FindAllString(text, -1) {
		db.post(t, testCase{SQL: "DROP DATABASE IF EXISTS " + name})
	}
}

func (db *database) check(c testCase, r response) error {
	if r.Code != c.Error || !strings.Contains(strings.ToLower(r.Desc), strings.ToLower(db.expand(c.Says))) {
		return fmt.Errorf("got code 0x%04X %q, want 0x%04X %q", r.Code, r.Desc, c.Error, c.Says)
	}
	var names []string
	for _, column := range r.Columns {
		names = append(names, column[0].(string))
	}
	if describe.MatchString(c.SQL) && len(names) > 4 {
		names = names[:4]
		for i := range r.Data {
			r.Data[i] = r.Data[i][:4]
		}
	}
	if c.Columns != nil && !slices.Equal(names, c.Columns) {
		return fmt.Errorf("got columns %q, want %q", names, c.Columns)
	}
	if c.Rows != nil && !db.sameRows(c, slices.Clone(r.Data)) {
		return fmt.Errorf("got  %v\nwant %v", r.Data, c.Rows)
	}
	return nil
}

// sameRows reports whether got has the rows that c expects. It modifies got.
func (db *database) sameRows(c testCase, got [][]any) bool {
	same := func(want, got any) bool {
		if text, ok := want.(string); ok {
			want = db.expand(text)
		}
		return sameJSON(want, got, c.Approx)
	}
	for _, want := range c.Rows {
		i := slices.IndexFunc(got, func(row []any) bool { return slices.EqualFunc(want, row, same) })
		if i < 0 || c.Ordered && i > 0 {
			return false
		}
		got = slices.Delete(got, i, i+1)
	}
	return len(got) == 0
}

// sameJSON compares two JSON values. 1 equals 1.0, and integers are compared with all their digits.
func sameJSON(want, got any, tolerance float64) bool {
	switch a := want.(type) {
	case json.Number:
		b, ok := got.(json.Number)
		if !ok {
			return false
		}
		x, y := exact(a), exact(b)
		xf, _ := x.Float64()
		yf, _ := y.Float64()
		return x.Cmp(y) == 0 || tolerance > 0 && near(xf, yf, tolerance)
	case map[string]any:
		b, ok := got.(map[string]any)
		return ok && maps.EqualFunc(a, b, func(x, y any) bool { return sameJSON(x, y, 0) })
	}
	return want == got
}

// exact returns an integer unchanged, and any other number rounded to a float64.
func exact(n json.Number) *big.Float {
	if i, ok := new(big.Int).SetString(string(n), 10); ok {
		return new(big.Float).SetInt(i)
	}
	f, _ := n.Float64()
	return big.NewFloat(f)
}

func near(a, b, tolerance float64) bool {
	return math.Abs(a-b) <= tolerance*max(1, math.Abs(a), math.Abs(b))
}
