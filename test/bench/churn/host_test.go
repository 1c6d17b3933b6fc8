package churn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A host is a data host and its measurements, one for each generation.
type host struct {
	name    string
	cluster *programs.Cluster
	process *programs.Process
	history []measurement
}

// A measurement maps the name of each column of the report to its value.
type measurement map[string]float64

var (
	flatColumns = []string{"tables", "heap MB", "resident MB", "WAL MB", "other files MB"}
	columns     = append([]string{"seconds", "series sent"}, flatColumns...)
)

func (h *host) measure(elapsed time.Duration, sent int) {
	profile := h.get("/debug/pprof/heap?gc=1") // the collection also leaves only live objects for the metric
	if *profiles != "" {
		h.must(os.WriteFile(filepath.Join(*profiles, fmt.Sprintf("%s-%d.heap", h.name, sent)), profile, 0o600))
	}
	metrics := string(h.get("/metrics"))
	metric := func(name string) (value float64) {
		_, rest, _ := strings.Cut(metrics, "\n"+name+" ")
		_, err := fmt.Sscan(rest, &value)
		h.must(err)
		return value
	}
	walBytes, otherBytes := h.diskUsage()
	h.history = append(h.history, measurement{
		"seconds":        elapsed.Seconds(),
		"series sent":    float64(sent),
		"tables":         float64(countTables(h.cluster)),
		"heap MB":        metric("go_memstats_heap_alloc_bytes") / 1e6,
		"resident MB":    metric("process_resident_memory_bytes") / 1e6,
		"WAL MB":         walBytes / 1e6,
		"other files MB": otherBytes / 1e6,
	})
}

// get fetches a path through the host's Unix socket.
func (h *host) get(path string) []byte {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(h.process.Dir, "data", "tnode.sock"))
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	response, err := client.Get("http://localhost" + path)
	h.must(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	h.must(err)
	if response.StatusCode != http.StatusOK {
		h.cluster.T.Fatalf("get %s from %s: %s", path, h.name, body)
	}
	return body
}

// diskUsage returns the size of all files of the host, including its logs.
func (h *host) diskUsage() (walBytes, otherBytes float64) {
	h.must(filepath.Walk(h.process.Dir, func(path string, info fs.FileInfo, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // the host has just removed it
		case err != nil:
			return err
		case filepath.Base(filepath.Dir(path)) == "wal":
			walBytes += float64(info.Size())
		default:
			otherBytes += float64(info.Size())
		}
		return nil
	}))
	return walBytes, otherBytes
}

func (h *host) must(err error) {
	h.cluster.T.Helper()
	if err != nil {
		h.cluster.T.Fatalf("measure %s: %v", h.name, err)
	}
}

// report prints a Markdown table with the peaks of each period, and then the growth of each figure.
// A figure that grows in proportion to the series is 1.5 times as high in the last third as in the middle one.
func (h *host) report() {
	n := len(h.history)
	fmt.Printf("\n%s\n\n| %s |\n|%s\n", h.name, strings.Join(columns, " | "), strings.Repeat(" --- |", len(columns)))
	for period := range slices.Chunk(h.history, max(1, n/reportLines)) {
		for _, column := range columns {
			fmt.Printf("| %.0f ", peak(period, column))
		}
		fmt.Println("|")
	}
	fmt.Println()
	for _, column := range flatColumns {
		middle, last := peak(h.history[n/3:2*n/3], column), peak(h.history[2*n/3:], column)
		fmt.Printf("peak of %s: %.0f in the middle third, %.0f in the last\n", column, middle, last)
	}
}

func peak(period []measurement, column string) (highest float64) {
	for _, m := range period {
		highest = max(highest, m[column])
	}
	return highest
}
