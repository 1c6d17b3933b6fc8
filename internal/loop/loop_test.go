package loop

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"
)

// Wake-ups that precede the receive are delivered, and coalesce into one.
func TestWaker(t *testing.T) {
	b := NewWaker()
	b.Wake()
	b.Wake()
	<-b
	select {
	case <-b:
		t.Error("received two wake-ups, want one")
	default:
	}
	b.Wake()
	<-b
}

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		begun := time.Now()
		if err := Pause(ctx, time.Minute); err != nil || time.Since(begun) != time.Minute {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
		if err := Pause(ctx, -1); err != nil {
			t.Error(err)
		}
		time.AfterFunc(time.Second, func() { cancel(cause) })
		if err := Pause(ctx, time.Minute); !errors.Is(err, cause) || time.Since(begun) != time.Minute+time.Second {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
		if err := Pause(ctx, 0); !errors.Is(err, cause) {
			t.Errorf("zero pause with a cancelled context: got %v, want its cause", err)
		}
	})
}

func TestTicksEndWithTheContextOrTheLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			name  string
			ticks func(context.Context, time.Duration) iter.Seq[time.Time]
			limit int
			want  string
		}{
			{"Every", Every, 9, "[2s 4s]"},
			{"Every with break", Every, 1, "[2s]"},
			{"NowAndEvery", NowAndEvery, 9, "[0s 2s 4s]"},
			{"NowAndEvery with break", NowAndEvery, 1, "[0s]"},
		} {
			start := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			var got []time.Duration
			for at := range tt.ticks(ctx, 2*time.Second) {
				if got = append(got, at.Sub(start)); len(got) == tt.limit {
					break
				}
			}
			cancel()
			if fmt.Sprint(got) != tt.want {
				t.Errorf("%s: got %v, want %s", tt.name, got, tt.want)
			}
		}
	})
}
