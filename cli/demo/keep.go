package demo

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file supplies a cluster that the demo leaves running with live data. The writer is a process
// of its own, so that the demo can return to the shell.

// The writer has its own account, so that the user can change root's password.
const (
	writerUser         = "demo_writer"
	writerPasswordFile = "writer.password"
)

// consoleHelp returns the address of a host's console, and how to log in.
func consoleHelp(host *process) string {
	return "http://" + host.http + "/ (user root, password taosdata)"
}

// startWriter starts a process that runs WriteLiveData and outlives the demo.
func (r *rig) startWriter(ctx context.Context, c *client.Client) (*process, error) {
	password := meta.GeneratePassword()
	if err := os.WriteFile(filepath.Join(r.dir, writerPasswordFile), []byte(password), 0o600); err != nil {
		return nil, err
	}
	for _, statement := range []string{
		"CREATE DATABASE IF NOT EXISTS demo REPLICA 2", createMachine,
		"CREATE USER " + writerUser + " PASS '" + password + "'", "GRANT WRITE ON demo.* TO " + writerUser,
	} {
		if _, err := c.Exec(ctx, statement); err != nil {
			return nil, err
		}
	}
	var endPoints []string
	for _, h := range r.hosts {
		endPoints = append(endPoints, h.http)
	}
	writer := &process{
		name: "writer", keep: true, path: r.hosts[0].path, log: filepath.Join(r.dir, "writer.log"),
		args: append([]string{"demo-writer", r.dir}, endPoints...),
	}
	return writer, writer.start()
}

// WriteLiveData writes this machine's metrics to the hosts at endPoints. It returns when ctx ends,
// or when dir, the directory of the demo, has been removed.
func WriteLiveData(ctx context.Context, dir string, endPoints []string) error {
	password, err := os.ReadFile(filepath.Join(dir, writerPasswordFile))
	if err != nil {
		return err
	}
	config := client.DefaultConfig()
	config.User, config.Password = writerUser, string(password)
	config.EndPoints, config.TryTimeout = endPoints, time.Second
	c, err := client.New(config)
	if err != nil {
		return err
	}
	defer c.Close()
	metrics := &machineMetrics{client: c}
	defer loop.Go(ctx, func(ctx context.Context) { metrics.run(ctx, "this machine") })()
	for range loop.Every(ctx, time.Second) {
		if _, err := os.Stat(dir); err != nil {
			return err
		}
	}
	return nil
}
