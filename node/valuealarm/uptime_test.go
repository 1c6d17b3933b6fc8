package valuealarm

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// The number of writes does not grow with the number of tables, and no period waits long for its write.
func TestUptimesShareWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tables = 20
		q, writes, stored := newUptimeQueue(), 0, map[string]int64{}
		defer loop.Go(t.Context(), func(ctx context.Context) {
			q.run(ctx, func(_ context.Context, rows []ingest.TableRows) error {
				writes++
				for _, r := range rows {
					stored[r.Table] = r.Values[1].Int
				}
				return nil
			})
		})()

		for i := range time.Minute / minRest * tables {
			name := sql.TableName{Database: "d", Name: fmt.Sprint("t", int(i%tables))}
			if err := q.add(name, uptime{period: period{1, instantOf(time.Now())}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(minRest / tables)
			synctest.Wait()
			for table, at := range stored {
				if age := time.Since(time.Unix(0, at)); age > minRest+uptimeInterval {
					t.Fatalf("the stored uptime of %s is %v old", table, age)
				}
			}
		}
		if len(stored) != tables || writes > 16 {
			t.Errorf("%d tables were stored in %d writes, want %d in at most 16", len(stored), writes, tables)
		}
	})
}

// A failed write fails the next passes (A5), but not those of a later leadership.
func TestFailedUptimeWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, failure := newUptimeQueue(), errors.New("disk full")
		defer loop.Go(t.Context(), func(ctx context.Context) {
			q.run(ctx, func(context.Context, []ingest.TableRows) error { return failure })
		})()

		for _, c := range []struct {
			pause time.Duration
			want  error
		}{{0, nil}, {minRest, failure}, {maxRest, failure}, {time.Hour, nil}} {
			time.Sleep(c.pause)
			if err := q.add(sql.TableName{Name: "t"}, uptime{period: period{1, 2}}); !errors.Is(err, c.want) {
				t.Errorf("after %v: got %v, want %v", c.pause, err, c.want)
			}
		}
	})
}
