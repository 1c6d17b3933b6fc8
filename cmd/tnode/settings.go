package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

func settingsCommand() *cli.Command {
	return &cli.Command{
		Name: "settings", Usage: "list the cluster settings, or change one on all hosts", ArgsUsage: "[NAME VALUE|DEFAULT|-]",
		Description: "Run it on a data host, as root. Unlike ALTER CLUSTER SET, it also sets alertCommand and arbitratorKey.\n" +
			"The value - is read from standard input.",
		Flags: []cli.Flag{localConfigFlag()},
		Action: func(c *cli.Context) error {
			if c.NArg() != 0 && c.NArg() != 2 {
				return usage(c, errors.New("expected a name and a value, or no argument"), false)
			}

			cluster, _, err := dialLocal(c)
			if err != nil {
				return err
			}
			defer cluster.Close()
			if c.NArg() == 0 {
				return listSettings(c, cluster)
			}
			return changeSetting(c, cluster, c.Args().Get(0), c.Args().Get(1))
		},
	}
}

func listSettings(c *cli.Context, cluster *client.Client) error {
	rows, err := cluster.Query(c.Context, "SHOW CLUSTER VARIABLES")
	if err != nil {
		return withExitCode(err)
	}

	const name, value, source = 0, 1, 4
	table := tabwriter.NewWriter(printable.NewWriter(c.App.Writer), 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "name\tsource\tvalue")
	for i := range rows.Data {
		fmt.Fprintf(table, "%s\t%s\t%s\n", rows.Text(i, name), rows.Text(i, source), withUnit(rows.Text(i, name), rows.Text(i, value)))
	}
	return table.Flush()
}

// withUnit returns value in the syntax of the file, where a duration has a unit. A description such as "(set)" is unchanged.
func withUnit(name, value string) string {
	key, known := conf.FindClusterKey(name)
	if !known || !key.InFile() {
		return value
	}
	config, err := conf.Default().With(key, value)
	if err != nil {
		return value
	}
	return config.Get(key)
}

func changeSetting(c *cli.Context, cluster *client.Client, name, value string) (err error) {
	key, known := conf.FindClusterKey(name)
	forgetsNames := key.Name == conf.CertificateNames && strings.EqualFold(value, "default") // the hosts add their present ones again
	switch {
	case known && !key.InFile() && key.Name != conf.EnrolKey && !forgetsNames:
		return fmt.Errorf("%s is set by a command of its own: %s", key.Name, key.Doc)
	case strings.EqualFold(value, "default"):
		value = ""
	case value == "-":
		input := bufio.NewReader(os.Stdin)
		if _, err := input.Peek(1); err != nil {
			return errors.New("read the value: expected one line on standard input")
		}
		if value, err = textfile.FirstLine(input); err != nil {
			return fmt.Errorf("read the value: %w", err)
		}
	case key.Access == conf.Secret:
		return usage(c, errors.New("other users could see a secret in an argument: pass -, and the value on standard input"), false)
	}

	if key.Access == conf.SuperUser {
		_, err = cluster.Exec(c.Context, (&sql.AlterSetting{Name: name, Value: value}).String())
	} else {
		err = cluster.SetSetting(c.Context, name, value)
	}
	if err != nil {
		return withExitCode(err)
	}

	if forgetsNames {
		fmt.Fprintln(c.App.Writer, "certificateNames is reset. Each host now adds the names with which it was started.\n"+
			"If tnode settings still lists a former name, remove it from tlsNames wherever it is, "+
			"restart that host, and repeat this command.")
		return nil
	}

	shown := cmp.Or(key.Display(withUnit(name, value)), "the default")
	fmt.Fprintf(c.App.Writer, "%s for all hosts: %s\n", key.Name, shown)
	if key.AtStart {
		fmt.Fprintln(c.App.Writer, "To apply it, restart the hosts one at a time.")
	}
	return nil
}
