package steady

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// Phase is the result of one measurement.
type Phase struct {
	Took          time.Duration
	p50, p99, max time.Duration
	excluded      float64 // share of statements excluded from these; see watchStolen
	p99OfAll      time.Duration
	written       uint64  // bytes written to the disk
	used          []usage // by process
}

// usage is the resource usage of one process.
type usage struct {
	cpu           float64 // in cores
	resident, own uint64  // peak memory in bytes
}

// Watch measures while f runs.
func (l *Load) Watch(r *rig.Rig, names []string, f func() error) (Phase, error) {
	before, err := count(r, names)
	if err != nil {
		return Phase{}, err
	}
	memory := startMemorySampler(r, names)
	watching, stop := context.WithCancel(context.Background())
	var stolen spans
	var watcher errgroup.Group
	watcher.Go(func() (err error) {
		stolen, err = watchStolen(watching)
		return err
	})
	from := time.Now()
	err = f()
	to := time.Now()
	resident, own := memory.stop()
	stop()
	if err := errors.Join(err, watcher.Wait()); err != nil {
		return Phase{}, err
	}
	after, err := count(r, names)
	if err != nil {
		return Phase{}, err
	}
	time.Sleep(time.Second) // wait for the last responses
	all, times := l.between(from, to, nil), l.between(from, to, stolen)
	if len(times) < 100 {
		return Phase{}, errors.New("fewer than 100 statements at times when no processor was stolen, no p99")
	}
	p := Phase{
		Took: to.Sub(from), written: after.written - before.written,
		p50: times[len(times)/2], p99: times[len(times)*99/100], max: times[len(times)-1],
		excluded: 1 - float64(len(times))/float64(len(all)), p99OfAll: all[len(all)*99/100],
	}
	for i := range names {
		p.used = append(p.used, usage{
			cpu: (after.cpu[i] - before.cpu[i]).Seconds() / p.Took.Seconds(), resident: resident[i], own: own[i],
		})
	}
	return p, nil
}

// counts holds the cumulative resource usage at one moment.
type counts struct {
	cpu     []time.Duration // by process
	written uint64
}

func count(r *rig.Rig, names []string) (c counts, err error) {
	for _, name := range names {
		cpu, err := r.CPUTime(name)
		if err != nil {
			return c, err
		}
		c.cpu = append(c.cpu, cpu)
	}
	c.written, err = rig.DiskWritten(filepath.Dir(r.Log(rig.A)))
	return c, err
}

// memorySampler periodically samples the memory usage of processes.
type memorySampler struct {
	end, done     chan struct{} // closed once
	resident, own []uint64      // peaks; owned by the goroutine until done is closed
}

func startMemorySampler(r *rig.Rig, names []string) *memorySampler {
	m := &memorySampler{end: make(chan struct{}), done: make(chan struct{}), resident: make([]uint64, len(names)), own: make([]uint64, len(names))}
	pids := make([]int, len(names))
	for i, name := range names {
		pids[i] = r.Pid(name)
	}
	go func() {
		defer close(m.done)
		ticker := time.NewTicker(200 * time.Millisecond)
		defer ticker.Stop()
		for {
			for i, pid := range pids {
				if resident, own, err := rig.Memory(pid); err == nil { // fails if the process has exited
					m.resident[i], m.own[i] = max(m.resident[i], resident), max(m.own[i], own)
				}
			}
			select {
			case <-m.end:
				return
			case <-ticker.C:
			}
		}
	}()
	return m
}

func (m *memorySampler) stop() (resident, own []uint64) {
	close(m.end)
	<-m.done
	return m.resident, m.own
}

// PrintHeader prints the column names for Print.
func PrintHeader() {
	fmt.Printf("%-9s %6s %9s %9s %9s %9s %11s %10s  %-22s %s\n", "", "s", "p50", "p99", "max", "left out", "p99 of all",
		"MB to disk", "cores used by a b w", "MB of memory (own) of a b w")
}

// Print prints a line of a table.
func (p Phase) Print(name string) {
	var cpu, memory []string
	for _, u := range p.used {
		cpu = append(cpu, fmt.Sprintf("%.2f", u.cpu))
		memory = append(memory, fmt.Sprintf("%d (%d)", u.resident>>20, u.own>>20))
	}
	fmt.Printf("%-9s %6.1f %9s %9s %9s %7.0f %% %11s %10d  %-22s %s\n", name, p.Took.Seconds(), ms(p.p50), ms(p.p99), ms(p.max), 100*p.excluded, ms(p.p99OfAll),
		p.written/1e6, strings.Join(cpu, " "), strings.Join(memory, " "))
}

func ms(d time.Duration) string { return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000) }

// PrintP99 prints the p99 of during. It uses the median of the phases, because one disk stall can
// move the p99 of a single phase.
func PrintP99(what string, during ...Phase) {
	fmt.Printf("p99 during %s: %s\n", what, ms(medianP99(during)))
}

// PrintP99Ratio is like PrintP99, but prints the p99 relative to that of baseline.
func PrintP99Ratio(what string, during, baseline []Phase) {
	ratio := float64(medianP99(during)) / float64(medianP99(baseline))
	fmt.Printf("p99 during %s: %.2f times that of the pair in sync (medians of %d and %d)\n", what, ratio, len(during), len(baseline))
}

func medianP99(phases []Phase) time.Duration {
	list := make([]time.Duration, len(phases))
	for i, p := range phases {
		list[i] = p.p99
	}
	slices.Sort(list)
	n := len(list)
	return (list[(n-1)/2] + list[n/2]) / 2
}
