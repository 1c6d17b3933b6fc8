package expr

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

func (b *Batch) bind(s string) *Aggregate {
	return must(testEnv().BindAggregate(parse(s).(*sql.Call), b.scope))
}

// accumulate adds runs to an accumulator with three groups.
func (b *Batch) accumulate(a *Aggregate, runs ...Run) (Accumulator, error) {
	acc := a.New(nil)
	acc.Grow(3)
	return acc, acc.Add(b.Columns[0].Ints, b.eval(a.Args...), runs)
}

func (b *Batch) aggregate(a *Aggregate, runs ...Run) (*col.Values, error) {
	acc, err := b.accumulate(a, runs...)
	if err != nil {
		return nil, err
	}
	return resultOf(a, acc, 0)
}

func resultOf(a *Aggregate, acc Accumulator, group int32) (*col.Values, error) {
	out := &col.Values{Column: a.Column}
	return out, acc.AppendResult(out, group)
}

// merged computes a from a partial state for each run.
func (b *Batch) merged(a *Aggregate, runs ...Run) (*col.Values, error) {
	state := col.NewRows(a.State, 0).Columns
	for _, r := range runs {
		must(b.accumulate(a, r)).(Merger).AppendState(state)
	}
	acc := must(b.accumulate(a))
	acc.(Merger).Merge(state, []Run{{To: int32(state[0].Len())}})
	return resultOf(a, acc, 0)
}

// summarized computes a from a summary for each run, where that is possible.
func (b *Batch) summarized(a *Aggregate, runs ...Run) (*col.Values, error) {
	acc, times, args := must(b.accumulate(a)), b.Columns[0].Ints, b.eval(a.Args...)
	for _, r := range runs {
		summary := &scan.Summary{Rows: int(r.To - r.From), First: times[r.From], Last: times[r.To-1]}
		var columns []*scan.ColumnSummary
		for i := range args {
			columns = append(columns, summarize(&args[i], int(r.From), int(r.To)))
		}
		if s, ok := acc.(Summarizer); ok && s.CanSummarize(summary, columns) {
			s.AddSummary(0, summary, columns)
		} else {
			acc.Add(times, args, []Run{r})
		}
	}
	return resultOf(a, acc, 0)
}

func TestStatesAndSummariesAgreeWithRows(t *testing.T) {
	b := well()
	for _, form := range strings.Fields(`count(*) count(X) sum(X) avg(X) spread(X) stddev(X) min(X) max(X) first(X) last(X)
		last_row(X) elapsed(X) hyperloglog(X) apercentile(X,30)`) {
		for _, column := range b.Columns {
			s := strings.Replace(form, "X", column.Name, 1)
			bound, err := testEnv().BindAggregate(parse(s).(*sql.Call), b.scope)
			if err != nil {
				continue
			}
			list := []*Aggregate{bound}
			if bound.Function.Selector {
				list = append(list, bound.Companion(parse("depth"), doubleType))
			}
			for _, a := range list {
				want := show(b.aggregate(a, Run{To: 6}))
				for cut := int32(1); cut < 5; cut++ {
					runs := []Run{{0, cut + 1, 6}, {0, 0, cut}, {0, cut, cut + 1}}
					if x, y := show(b.merged(a, runs...)), show(b.summarized(a, runs...)); x != want || y != want {
						t.Errorf("%s of %v in %v: merged %s, summarized %s, want %s", s, a.Args, runs, x, y, want)
					}
				}
			}
		}
	}
}

func TestCompanions(t *testing.T) {
	b, runs := well(), []Run{{0, 5, 6}, {0, 0, 5}}
	for s, want := range map[string]string{
		"max(litres)": "10", "last(mark)": "10", "top(litres, 3)": "10 13 NULL", "unique(litres)": "10 12.5 12 NULL 11",
		"mode(litres)": "10", "sample(depth, 3)": show(b.aggregate(b.bind("sample(depth, 3)"), runs...)),
	} {
		if got := show(b.aggregate(b.bind(s).Companion(parse("depth"), doubleType), runs...)); got != want {
			t.Errorf("depth beside %s: got %s, want %s", s, got, want)
		}
	}
}

func TestDuplicateTimestamps(t *testing.T) {
	b := well()
	b.Columns[0].Ints[1] = b.Columns[0].Ints[0]
	for _, s := range []string{"diff(depth)", "derivative(depth, 1s, 0)", "twa(depth)", "irate(depth)"} {
		if got := show(b.run(parse(s))); got != "error 0x2805" {
			t.Errorf("%s: got %s", s, got)
		}
	}
}

// In the window from 25 s to 50 s, the depth falls from 11.5 to 11 at 40 s, and then to 10.5.
func TestExtend(t *testing.T) {
	b := well()
	for s, want := range map[string]string{"twa(depth)": "11.05", "elapsed(ts, 1s)": "25"} {
		a, start := b.bind(s), b.Columns[0].Ints[0]
		acc := must(b.accumulate(a, Run{0, 0, 3}, Run{1, 3, 4}, Run{2, 4, 6}))
		acc.(Extender).Extend(0, -1, 1, start, start+25_000)
		acc.(Extender).Extend(1, 0, 2, start+25_000, start+50_000)
		if got := show(resultOf(a, acc, 1)); got != want {
			t.Errorf("%s: got %s, want %s", s, got, want)
		}
	}
}

// shuffled returns a batch whose columns i and d hold the numbers below n.
func shuffled(n int) *Batch {
	columns := col.NewRows([]col.Column{timestampType, {Name: "i", Type: col.TypeBigInt}, {Name: "d", Type: col.TypeDouble}}, n).Columns
	for ts, v := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
		columns[0].AppendValue(timestamp(int64(ts)))
		columns[1].AppendValue(integer(int64(v)))
		columns[2].AppendValue(double(float64(v)))
	}
	return &Batch{Columns: columns, Rows: n}
}

func TestSketchesAreAccurateAndBounded(t *testing.T) {
	const n = 100_000
	b := shuffled(n)
	for s, want := range map[string]float64{"hyperloglog(i)": n, "apercentile(i, 0)": 0, "apercentile(i, 1)": n / 100, "apercentile(i, 50)": n / 2} {
		got := floatAt(must(b.merged(b.bind(s), Run{0, 0, 100}, Run{0, 100, n / 2}, Run{0, n / 2, n})), 0)
		a, m := b.bind(s), alloc.From(t.Context(), must(memory.New(1<<20, 0).Begin(t.Context(), "", 0, nil)))
		acc := a.New(m)
		acc.Grow(1)
		acc.Add(nil, b.eval(a.Args...), []Run{{To: n}})
		if size := m.Used(); math.Abs(got-want) > 0.03*want || size > 17<<10 {
			t.Errorf("%s: got %v in %d bytes, want about %v", s, got, size, want)
		}
	}
}

func BenchmarkAggregate(b *testing.B) {
	batch := shuffled(4096)
	for _, s := range []string{"max(i)", "max(d)", "avg(i)", "avg(d)", "last(i)"} {
		for _, length := range []int32{6, 4096} {
			var runs []Run
			for from := int32(0); from+length <= 4096; from += length {
				runs = append(runs, Run{from / length, from, from + length})
			}
			acc, args := batch.bind(s).New(nil), batch.eval(batch.bind(s).Args...)
			acc.Grow(len(runs))
			b.Run(fmt.Sprint(s, "/", length), func(b *testing.B) {
				for b.Loop() {
					acc.Add(batch.Columns[0].Ints, args, runs)
				}
			})
		}
	}
}

func BenchmarkMatches(b *testing.B) {
	batch := shuffled(4096)
	for _, s := range []string{"i > 3700", "i > 3700.0", "d * 2 + 1 > 7400"} {
		x, rows := must(testEnv().CompileCondition(parse(s), batch.scope)), make([]int32, 0, batch.Rows)
		b.Run(s, func(b *testing.B) {
			for b.Loop() {
				x.Matches(batch, rows)
			}
		})
	}
}

// FuzzSketchState checks that no partial state from another host makes a sketch panic.
func FuzzSketchState(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(make([]byte, centroidBytes))
	f.Add(make([]byte, registerCount))
	f.Fuzz(func(_ *testing.T, b []byte) {
		state, runs := []col.Values{{Column: col.Column{Type: col.TypeVarchar}}}, []Run{{To: 1}}
		state[0].AppendBytes(b)
		digest, counter := &tDigest{}, &hyperLogLog{}
		digest.Grow(1)
		digest.Merge(state, runs)
		_ = digest.AppendResult(&col.Values{Column: doubleType}, 0)
		counter.Grow(1)
		counter.Merge(state, runs)
		_ = counter.AppendResult(&col.Values{Column: col.Column{Type: col.TypeBigInt}}, 0)
		exact := &percentiles{percents: []*Expr{{value: double(50)}}, env: &Env{}}
		exact.Grow(1)
		exact.Merge(state, runs)
		_ = exact.AppendResult(&col.Values{Column: doubleType}, 0)
	})
}

func TestSelectRankAgreesWithSort(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	special := []float64{math.NaN(), math.Inf(1), math.Inf(-1), 0, math.Copysign(0, -1), -1.5, math.SmallestNonzeroFloat64}
	for n := 1; n < 60; n++ {
		values := make([]float64, n)
		for i := range values {
			if values[i] = random.NormFloat64(); random.IntN(3) < n%4 {
				values[i] = special[random.IntN(len(special))]
			}
		}
		sorted := slices.Sorted(slices.Values(values))
		for _, rank := range random.Perm(n) {
			SelectRank(values, rank, nil)
			slices.Sort(values[:rank])
			slices.Sort(values[rank+1:])
			if slices.Compare(values, sorted) != 0 {
				t.Fatalf("rank %d: got %v, want %v", rank, values, sorted)
			}
			random.Shuffle(n, func(i, j int) { values[i], values[j] = values[j], values[i] })
		}
	}
	checks := 0
	SelectRank(make([]float64, 4*valuesPerCancelCheck), 1, func() bool { checks++; return true })
	if checks != 1 {
		t.Errorf("%d checks for cancellation, of which the first should have ended the selection", checks)
	}
}

// -0 equals 0, so the random pivots decide which of them reaches a rank. The result must not show that.
func TestPercentileOfZerosIsRepeatable(t *testing.T) {
	zeros := col.Values{Column: col.Column{Name: "f", Type: col.TypeDouble}, Floats: []float64{math.Copysign(0, -1), 0, math.Copysign(0, -1), 0, 0}}
	b := &Batch{Rows: zeros.Len(), Columns: []col.Values{zeros}}
	for _, percent := range []int{0, 25, 50, 75, 100} {
		result := must(b.aggregate(b.bind(fmt.Sprintf("percentile(f, %d)", percent)), Run{To: int32(b.Rows)}))
		if math.Signbit(result.Floats[0]) {
			t.Errorf("percentile %d is -0", percent)
		}
	}
}
