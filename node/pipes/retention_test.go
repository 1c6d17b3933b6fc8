package pipes

import (
	"testing"
	"time"
)

func TestRetainedWALGrowthRate(t *testing.T) {
	var shipped, stuck retainedWAL
	for i := range uint64(100) {
		shipped, stuck = shipped.next(0, i%10*1000, 1000, 2*time.Second), stuck.next(0, (i+1)*1000, 0, 2*time.Second)
		if shipped.bytesPerSecond != 500 || stuck.bytesPerSecond != 500 {
			t.Fatalf("sample %d: %+v while streaming, %+v while other groups fill its segments; want 500 bytes/s", i, shipped, stuck)
		}
	}
}
