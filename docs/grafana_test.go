package docs

import (
	"os"
	"strings"
	"testing"
)

// Grafana shows the warnings of PromQL, but skips the messages of InfluxQL.
func TestStaleWarningIsPromisedOnlyForPrometheus(t *testing.T) {
	content, err := os.ReadFile("guides/data/grafana.md")
	if err != nil {
		t.Fatal(err)
	}
	promises := 0
	for paragraph := range strings.SplitSeq(string(content), "\n\n") {
		if !strings.Contains(paragraph, "Not live") {
			continue
		}
		promises++
		if !strings.Contains(paragraph, "Prometheus data source") || strings.Contains(paragraph, "Influx") {
			t.Errorf("this promise is false for InfluxQL:\n%s", paragraph)
		}
	}
	if promises == 0 {
		t.Error("the guide does not say which panels show the warning")
	}
}
