// Command fullload writes to a pair as fast as it accepts rows, for long enough to include many
// flushes and compactions. It prints the rate, the latency, the memory and the files of each
// minute, and fails if a request is refused or a row is missing. It needs root.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/resultset"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin     = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	minutes = flag.Int("minutes", 20, "length of the load")
)

const (
	vgroups      = 2
	clients      = 4
	batchSensors = 2500 // each client has sensors of its own, and sends one line for each in a request
	startTimeout = time.Minute

	// The readings are a second apart, and begin so long ago that they never reach the present.
	firstReadingAge = 30 * 24 * time.Hour
)

func main() { rig.Main(run) }

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "fullload")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	r, err := rig.New(dir, rig.Options{Bin: *bin})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := sender.Prepare(starting, r, vgroups); err != nil {
		return err
	}
	master, _, err := sender.Leader(starting, r, vgroups)
	if err != nil {
		return err
	}

	sent, err := load(ctx, r, master)
	if err != nil {
		return err
	}
	return check(ctx, r, sent)
}

// load prints a Markdown table with a row for each minute, and returns the number of acknowledged rows.
func load(ctx context.Context, r *rig.Rig, master string) (sent int64, _ error) {
	senders, err := sender.Dial(ctx, r.EndPoint(master), "/write?db=d&precision=s", clients)
	if err != nil {
		return 0, err
	}
	defer senders.Close()
	body := readings()

	fmt.Println("| minute | rows/s | p99 latency, ms | longest, ms | master's memory, MB | its row files | their size, MB |")
	fmt.Println("|" + strings.Repeat(" --- |", 7))
	for minute := 1; minute <= *minutes; minute++ {
		start := time.Now()
		latencies, err := senders.Send(ctx, time.Minute, body)
		if err != nil {
			return 0, fmt.Errorf("minute %d: %w", minute, err)
		}
		rows := int64(len(latencies)) * batchSensors
		rate := float64(rows) / time.Since(start).Seconds()
		sent += rows

		memory, memoryErr := r.ResidentBytes(master)
		files, size, filesErr := sender.RowFiles(r.DataDir(master))
		if err := errors.Join(memoryErr, filesErr); err != nil {
			return 0, err
		}
		p99, longest := latencies[len(latencies)*99/100], latencies[len(latencies)-1]
		fmt.Printf("| %d | %.0f | %d | %d | %d | %d | %d |\n",
			minute, rate, p99.Milliseconds(), longest.Milliseconds(), memory/1e6, files, size/1e6)
	}
	return sent, nil
}

// readings returns the requests of all clients. Each has the next second's readings of a client's sensors.
// The lines are formatted in advance, so that the clients leave the cores to the pair.
func readings() sender.Body {
	const (
		variants  = 61 // of a request; a sensor's values repeat after that many seconds
		timestamp = "@"
	)
	random := rand.New(rand.NewPCG(1, 1))
	var texts [clients][variants][]byte
	for sensor := range clients * batchSensors {
		ofClient := &texts[sensor/batchSensors]
		for i := range ofClient {
			value := float64(50+sensor%7) + 0.3*random.NormFloat64()
			ofClient[i] = fmt.Appendf(ofClient[i], "plant,hall=h%d,sensor=s%05d value=%.2f %s\n", sensor%20, sensor, value, timestamp)
		}
	}

	first := time.Now().Add(-firstReadingAge).Unix()
	var seconds [clients]int64
	return func(dst []byte, client int) []byte {
		second := seconds[client]
		seconds[client]++

		at := strconv.AppendInt(nil, first+second, 10)
		for line := range bytes.SplitSeq(texts[client][second%variants], []byte(timestamp)) {
			dst = append(append(dst, line...), at...)
		}
		return dst[:len(dst)-len(at)] // no timestamp follows the last newline
	}
}

// check compares the stored rows with the acknowledged ones, and prints the number of failovers.
func check(ctx context.Context, r *rig.Rig, sent int64) error {
	c, err := r.Client(rig.A, rig.B)
	if err != nil {
		return err
	}
	defer c.Close()

	count, countErr := resultset.Query(ctx, c, "SELECT COUNT(*) FROM d.plant")
	failovers, failoversErr := resultset.Query(ctx, c, "SHOW FAILOVERS")
	if err := errors.Join(countErr, failoversErr); err != nil {
		return err
	}
	fmt.Printf("\n%d rows acknowledged; %d failovers\n", sent, len(failovers))
	return resultset.Diff(count, [][]any{{float64(sent)}})
}
