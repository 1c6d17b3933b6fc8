package hosttest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// sampleTimes are milliseconds on, before and after the bounds of windows, with a gap of several steps.
// The value of sample i is 2^i, so a sum tells which samples a window has.
var sampleTimes = []int64{0, 1, 999, 1000, 1001, 2000, 2500, 9000, 9001, 12_000, 12_001}

const sampleEpoch = 1_700_000_000_000

// The leaders reduce rows to the points of PromQL. A window ends at its step, and excludes its start.
func TestSampling(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		for precision, perMilli := range map[string]int64{"ms": 1, "us": 1000} {
			insert := "INSERT INTO $.t USING $.m TAGS (1) VALUES"
			for i, at := range sampleTimes {
				ts := (sampleEpoch+at+1)*perMilli - 1 // the last instant of the millisecond
				insert += fmt.Sprintf(" (%d, %d, %[2]d)", ts, 1<<i)
				if perMilli > 1 {
					insert += fmt.Sprintf(" (%d, -1, -1)", ts-1) // only the last value of a millisecond counts
				}
			}
			insert += fmt.Sprintf(" (%d, NULL, NULL)", (sampleEpoch+5000)*perMilli)
			h.create(t, precision, 1, precision, "CREATE STABLE $.m (ts TIMESTAMP, n INT, f DOUBLE) TAGS (k INT)", insert)
			for _, metric := range []string{"m_n", "m_f"} {
				for _, c := range []struct{ first, last, step, width int64 }{
					{0, 12_000, 1000, 1000}, {1000, 14_000, 1000, 3000}, {2000, 11_999, 5000, 1001}, {9000, 9000, 1000, 1},
				} {
					var sums, newest []string
					for end := c.first; end <= c.last; end += c.step {
						sum, last := 0, 0
						for i, at := range sampleTimes {
							if at <= end {
								last = 1 << i
							}
							if at <= end && at > end-c.width {
								sum += 1 << i
							}
						}
						newest = append(newest, fmt.Sprint(end, "=", last))
						if sum > 0 {
							sums = append(sums, fmt.Sprint(end, "=", sum))
						}
					}
					for text, want := range map[string][]string{metric: newest, fmt.Sprintf("sum_over_time(%s[%dms])", metric, c.width): sums} {
						if got := h.queryRange(t, precision, text, c.first, c.last, c.step); !slices.Equal(got, want) {
							t.Errorf("%s in %s, %+v: got %s, want %s", text, precision, c, got, want)
						}
					}
				}
			}
		}
	})
}

// queryRange returns the points of a PromQL query as time=value. Times are milliseconds since sampleEpoch.
func (h *host) queryRange(t *testing.T, database, text string, first, last, step int64) (points []string) {
	t.Helper()
	_, body := h.Request(http.MethodGet, fmt.Sprintf("/prometheus/%s/api/v1/query_range?query=%s&start=%.3f&end=%.3f&step=%dms",
		database, url.QueryEscape(text), float64(sampleEpoch+first)/1000, float64(sampleEpoch+last)/1000, step), "")
	var response struct {
		Data struct {
			Result []struct{ Values [][2]json.Number }
		}
	}
	if err := json.Unmarshal([]byte(body), &response); err != nil || len(response.Data.Result) != 1 {
		t.Fatalf("%s: got %s, %v, want one series", text, body, err)
	}
	for _, p := range response.Data.Result[0].Values {
		seconds, err := p[0].Float64()
		if err != nil {
			t.Fatal(err)
		}
		points = append(points, fmt.Sprintf("%.0f=%s", seconds*1000-sampleEpoch, p[1]))
	}
	return points
}
