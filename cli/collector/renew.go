package collector

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// maxFileBytes limits the file that Renew reads. It holds the inputs of about 100,000 sensors.
const maxFileBytes = 16 << 20

// Renew replaces the outputs in the Telegraf configuration at path, and writes the next steps to log.
// It changes nothing in the cluster, and a repetition changes nothing at all.
//
// rate must have passed CheckRate. With 0, Renew chooses it by outputs.rateFor. With a zero version, it takes the
// one that the collector reports.
func Renew(ctx context.Context, c *client.Client, path string, rate int, version telegraf.Version, log io.Writer) error {
	before, err := readLimited(path)
	if err != nil {
		return err
	}
	f, err := parseTelegrafFile(string(before))
	if err != nil {
		return fmt.Errorf("cannot renew %s: %w", path, err)
	}
	seen, err := observe(ctx, c, f.outputs)
	if err == nil && f.outputs.MQTT {
		f.outputs.Version, err = seen.chooseVersion(version)
	}
	if err != nil {
		return fmt.Errorf("cannot renew %s: %w", path, err)
	}
	if rate == 0 && seen.offline != "" {
		return fmt.Errorf("cannot renew %s: %s is offline, so the collector's rate is unknown: "+
			"repeat this command a minute after it is back, or give --rate", path, seen.offline)
	}

	f.outputs.Rate = min(cmp.Or(rate, f.outputs.rateFor(seen.rate)), f.outputs.highestRate())
	after, err := f.render()
	if err != nil {
		return fmt.Errorf("generate configuration: %w", err)
	}

	if after == string(before) {
		fmt.Fprintf(log, "%s is up to date.\n", path)
	} else {
		if err := overwrite(path, before, after); err != nil {
			return err
		}
		fmt.Fprintf(log, "%s has new outputs. %[1]s.old has the earlier text, and also contains the password.\n", path)
	}
	f.advise(log, seen.rate)
	return nil
}

// rateFor returns twice the present rate, or o.Rate if the present one is at most two thirds of that. A full batch then
// holds 2.5 s of traffic, so a link that carries the traffic with a quarter to spare also carries that batch within the timeout.
// With MQTT, both the batch and that link are a third larger.
func (o outputs) rateFor(present float64) int {
	if 3*present <= 2*float64(o.Rate) {
		return o.Rate
	}
	const step = 100
	return int(math.Ceil(2*present/step)) * step
}

func readLimited(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	content, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if len(content) > maxFileBytes {
		return nil, fmt.Errorf("%s has over %d MiB: name the collector's configuration of Telegraf", path, maxFileBytes>>20)
	}
	return content, err
}

// overwrite saves the earlier text, and then writes in place, which keeps the owner and the mode that Telegraf needs.
func overwrite(path string, before []byte, after string) error {
	if err := checkfile.Replace(path+".old", before); err != nil {
		return err
	}
	if err := os.WriteFile(path, []byte(after), 0o600); err != nil {
		return fmt.Errorf("%w; %s.old has the earlier text", err, path)
	}
	return nil
}

// observation is what the cluster knows about the senders of an account.
type observation struct {
	rate    float64          // the rows a second of the busiest
	offline string           // a data host whose share of them is missing, if any
	oldest  telegraf.Version // among those that are writing
}

// chooseVersion returns the release for a file that reads MQTT. flag is zero unless the user has named one.
func (seen observation) chooseVersion(flag telegraf.Version) (telegraf.Version, error) {
	switch {
	case flag == 0 && seen.oldest == 0:
		return 0, errors.New("the collector's release of Telegraf is unknown: " +
			"run telegraf --version on its machine, and give that number with --telegraf-version")
	case seen.oldest != 0 && !seen.oldest.OmitsRetained() && flag.OmitsRetained():
		return 0, fmt.Errorf("the collector runs Telegraf %s, which would refuse a file for %s: "+
			"upgrade Telegraf first, or omit --telegraf-version", seen.oldest, flag)
	}
	return cmp.Or(flag, seen.oldest), nil
}

// observe describes the senders that log in as o does.
func observe(ctx context.Context, c *client.Client, o outputs) (seen observation, _ error) {
	users, err := c.Query(ctx, "SHOW USERS") // also selects a host that responds
	if err != nil {
		return seen, fmt.Errorf("list accounts: %w", err)
	}
	if len(rowsOf(users, o.Account)) == 0 {
		return seen, fmt.Errorf("this cluster has no account %s: run the command on a host that the file names", o.Account)
	}

	status, err := c.Status(ctx, c.EndPoint())
	if err != nil {
		return seen, fmt.Errorf("list hosts: %w", err)
	}
	for _, m := range status.Machines {
		if m.Dnode != 0 && m.State == "offline" {
			seen.offline = m.Name
		}
	}

	senders, err := c.Query(ctx, "SHOW SENDERS")
	if err != nil {
		return seen, fmt.Errorf("list senders: %w", err)
	}
	for _, sender := range rowsOf(senders, o.Account) {
		rate, err := strconv.ParseFloat(sender["rows_per_second"], 64)
		if err != nil {
			return seen, fmt.Errorf("list senders: %w", err)
		}
		seen.rate = max(seen.rate, rate)
		isWriting := sender["state"] == "active" || sender["state"] == "failing"
		if version, err := telegraf.ParseVersion(sender["telegraf"]); err == nil && isWriting {
			seen.oldest = min(cmp.Or(seen.oldest, version), version)
		}
	}
	return seen, nil
}

func (f telegrafFile) advise(log io.Writer, present float64) {
	fmt.Fprintf(log, "While a host is dead, it keeps up with %d metrics a second, or %d with over 15 fields. "+
		"Collector %s sends %.0f now.\n",
		f.outputs.Rate, f.outputs.WideRate(), f.outputs.Account, present)
	if present > float64(f.outputs.Rate) {
		fmt.Fprintln(log, "The file's ceiling is too low: the collector would lose values while a host is dead. "+
			"Raise --rate, or divide its inputs among several collectors.")
	}
	if present > float64(f.outputs.WideRate()) {
		fmt.Fprintf(log, "If most of those have over 15 fields, repeat this command with --rate %d.\n",
			min(f.outputs.rateFor(wideShare*present), f.outputs.highestRate()))
	}
	if f.outputs.MQTT {
		fmt.Fprintln(log, f.outputs.brokerAdvice())
		fmt.Fprintln(log, f.outputs.Version.Advice())
	}
	if f.outputs.MQTT && !f.outputs.Version.Stalls() {
		fmt.Fprintf(log, "This release needs no regular restart. On its machine, run: rm -f %s && systemctl daemon-reload\n",
			telegraf.RestartFile)
	}
	fmt.Fprintln(log, "A restart loses Telegraf's backlog, except the messages that a broker keeps. "+
		"So wait until all hosts are ready and the collector's newest rows have arrived.")
	fmt.Fprintln(log, "If Telegraf does not have this file yet, install it in its old place, and run: systemctl restart telegraf")
}
