package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// peer is another database with its default settings. All peers accept the line protocol.
type peer struct {
	name, program string
	debian        string // Debian package name
	prepare       string // a path that succeeds once rows can be sent
	configure     func(dir, address string) (args, env []string)
}

const linePath = "/write?db=d&precision=ms"

var peers = []peer{
	{
		name: "VictoriaMetrics (one host, memory)", program: "victoria-metrics", debian: "victoria-metrics", prepare: "/health",
		configure: func(dir, address string) (args, env []string) {
			return []string{"-storageDataPath", dir, "-httpListenAddr", address, "-retentionPeriod", "50y"}, nil
		},
	},
	{
		name: "InfluxDB (one host, synced)", program: "influxd", debian: "influxdb", prepare: "/query?q=CREATE+DATABASE+d",
		configure: func(dir, address string) (args, env []string) {
			return []string{"run", "-config", os.DevNull}, []string{
				"INFLUXDB_META_DIR=" + dir + "/meta", "INFLUXDB_DATA_DIR=" + dir + "/data", "INFLUXDB_DATA_WAL_DIR=" + dir + "/wal",
				"INFLUXDB_HTTP_BIND_ADDRESS=" + address, "INFLUXDB_HTTP_LOG_ENABLED=false",
				"INFLUXDB_MONITOR_STORE_ENABLED=false", "INFLUXDB_REPORTING_DISABLED=true",
			}
		},
	},
}

// runWhile runs the peer on the rig's first host until do returns.
func (p *peer) runWhile(ctx context.Context, r *rig.Rig, dir string, do func() error) error {
	args, env := p.configure(filepath.Join(dir, "peer"), r.EndPoint(rig.A))
	cmd := r.Command(rig.A, append([]string{p.program}, args...)...)
	cmd.Env = append(os.Environ(), env...)
	if err := cmd.Start(); err != nil {
		return err
	}
	defer func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()         // the error only reports the kill
	}()
	if err := retry(ctx, func() error { return post(ctx, "http://"+r.EndPoint(rig.A)+p.prepare) }); err != nil {
		return fmt.Errorf("start %s: %w", cmd, err)
	}
	return do()
}

func post(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	return nil
}
