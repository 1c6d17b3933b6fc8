package monitoring

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const (
	rules     = "../../packaging/prometheus/alerts.yaml"
	dashboard = "../../packaging/grafana/dashboard.json"
	manual    = "../../docs/reference/alarms.md"
)

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

// promtool runs promtool on a file with the given content, and expects it to succeed.
func promtool(t *testing.T, content string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		prereq.Missing(t, "promtool is not installed: apt-get install prometheus")
	}
	file := filepath.Join(t.TempDir(), "file.yaml")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", append(args, file)...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// row matches a line of the manual's table, and captures a rule and the alarms that fire it.
var row = regexp.MustCompile(`(?m)^\| ([A-Z][a-z]\w+) \| .* \| ([A-Z_, ]*)\|$`)

// The manual's table has every rule and every alarm, each once.
func TestEveryRuleIsInTheManual(t *testing.T) {
	page := read(t, manual)
	var inTable, inFile, alarms, codes []string
	for _, m := range row.FindAllStringSubmatch(page, -1) {
		inTable = append(inTable, m[1])
		alarms = append(alarms, fields(m[2])...)
		if heading := "\n#### " + m[1] + "\n"; fields(m[2]) == nil && !strings.Contains(page, heading) {
			t.Errorf("the manual has no section on %s", m[1])
		}
	}
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(read(t, rules), -1) {
		inFile = append(inFile, m[1])
	}
	for _, m := range regexp.MustCompile(`(?m)^### ([A-Z_]+)$`).FindAllStringSubmatch(page, -1) {
		codes = append(codes, m[1])
	}
	if !slices.Equal(inTable, inFile) || len(inFile) == 0 {
		t.Errorf("rules in the manual: %v\nin the file: %v", inTable, inFile)
	}
	alarms = append(alarms, "CLUSTER_SILENT") // no data host has it; AllHostsDown detects the same condition
	slices.Sort(alarms)
	slices.Sort(codes)
	if !slices.Equal(alarms, codes) {
		t.Errorf("alarms with a rule: %v\nall alarms: %v", alarms, codes)
	}
}

func fields(codes string) []string {
	return strings.FieldsFunc(codes, func(r rune) bool { return r == ' ' || r == ',' })
}

// Each alarm fires only the rule that the manual names, and only once if both hosts report it.
func TestEachAlarmFiresItsRule(t *testing.T) {
	absolute, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "rule_files: [%s]\ntests:\n", absolute)
	for _, m := range row.FindAllStringSubmatch(read(t, manual), -1) {
		for _, code := range fields(m[2]) {
			fmt.Fprintf(&b, `  - interval: 1m
    input_series:
      - {series: 'up{job="tnode",instance="a"}', values: '1x70'}
      - {series: 'tnode_alarm{job="tnode",instance="a",code="%[1]s",level="warning",object="x"}', values: '1x70'}
      - {series: 'tnode_alarm{job="tnode",instance="b",code="%[1]s",level="warning",object="x"}', values: '1x70'}
    promql_expr_test:
      - expr: count by (alertname, code) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{alertname="%[2]s",code="%[1]s"}', value: 1}]
`, code, m[1])
		}
	}
	promtool(t, b.String(), "test", "rules")
}

// TestOtherRules tests the rules that do not depend on an alarm.
func TestOtherRules(t *testing.T) {
	absolute, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	promtool(t, strings.ReplaceAll(read(t, "testdata/rules.yaml"), "RULES", absolute), "test", "rules")
}

// The example in the manual is a valid Prometheus configuration.
func TestScrapeConfiguration(t *testing.T) {
	_, text, _ := strings.Cut(read(t, manual), "```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	absolute, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	promtool(t, strings.Replace(text, "/etc/prometheus/alerts.yaml", absolute, 1), "check", "config")
}
