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

	"github.com/tarbitrator/tarbitrator/internal/alarm"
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

func TestEveryRuleIsInTheManual(t *testing.T) {
	var inManual, inFile []string
	for _, m := range regexp.MustCompile(`(?m)^(?:\||####) ([A-Z][a-z]+[A-Z]\w+)`).FindAllStringSubmatch(read(t, manual), -1) {
		inManual = append(inManual, m[1])
	}
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(read(t, rules), -1) {
		inFile = append(inFile, m[1])
	}
	if !slices.Equal(inManual, inFile) || len(inFile) == 0 {
		t.Errorf("rules in the manual: %v\nin the file: %v", inManual, inFile)
	}
}

// An alarm fires only the rule of its level, and only once if both hosts report it.
func TestEachLevelFiresItsRule(t *testing.T) {
	absolute, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "rule_files: [%s]\ntests:\n", absolute)
	for _, c := range []struct {
		level                  alarm.Level
		alert, severity, after string
	}{
		{alarm.Critical, "CriticalAlarm", "critical", "0m"},
		{alarm.Warning, "WarningAlarm", "warning", "0m"},
		{alarm.Notice, "LastingNotice", "info", "60m"},
	} {
		fmt.Fprintf(&b, `  - interval: 1m
    input_series:
      - {series: 'tnode_alarm{job="tnode",instance="a",code="ANY",level="%[1]s",object="x"}', values: '1x70'}
      - {series: 'tnode_alarm{job="tnode",instance="b",code="ANY",level="%[1]s",object="x"}', values: '1x70'}
    promql_expr_test:
      - expr: count by (alertname, code, severity) (ALERTS{alertstate="firing"})
        eval_time: %[4]s
        exp_samples: [{labels: '{alertname="%[2]s",code="ANY",severity="%[3]s"}', value: 1}]
`, c.level, c.alert, c.severity, c.after)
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
