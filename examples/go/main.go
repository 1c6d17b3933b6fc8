// Command go is an example for the Go client. It stores readings from standard input in the database
// plant, and then prints a summary. See docs/guides/data/clients.md#go.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

type reading struct {
	UnixMilli int64   `json:"time"`
	Pump      uint16  `json:"pump"`
	Flow      float64 `json:"flow"`
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func connect() (*client.Client, error) {
	config := client.DefaultConfig()
	config.EndPoints = []string{os.Getenv("TNODE_HOST1"), os.Getenv("TNODE_HOST2")}
	config.User, config.Password = os.Getenv("TNODE_USER"), os.Getenv("TNODE_PASSWORD")
	config.Database = "plant"
	if ca := os.Getenv("TNODE_CA"); ca != "" {
		trusted, err := client.TLS(ca, "", "")
		if err != nil {
			return nil, err
		}
		config.TLS = trusted
	}
	return client.New(config)
}

func run(ctx context.Context) error {
	db, err := connect()
	if err != nil {
		return err
	}
	defer db.Close()

	const create = "CREATE STABLE IF NOT EXISTS pumps (ts TIMESTAMP, flow DOUBLE) TAGS (pump VARCHAR(16))"
	if _, err := db.Exec(ctx, create); err != nil {
		return fmt.Errorf("create the table: %w", err)
	}

	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r reading
		if err := input.Decode(&r); err != nil {
			return fmt.Errorf("read input: %w", err)
		}

		// The row has an explicit timestamp, so the client can safely resend it to the other host.
		// A date is right in every database, whereas a number would have to be in its precision.
		at := time.UnixMilli(r.UnixMilli).UTC().Format(time.RFC3339Nano)
		insert := fmt.Sprintf("INSERT INTO p%d USING pumps TAGS (%[1]d) VALUES ('%s', %g)", r.Pump, at, r.Flow)
		if _, err := db.Exec(ctx, insert); err != nil {
			return fmt.Errorf("store a reading: %w", err)
		}
	}

	rows, err := db.Query(ctx, "SELECT pump, LAST(flow) FROM pumps GROUP BY pump ORDER BY pump")
	if err != nil {
		return fmt.Errorf("query the last readings: %w", err)
	}
	for i := range rows.Data {
		fmt.Printf("pump %s: last flow %s\n", rows.Text(i, 0), rows.Text(i, 1))
	}
	return nil
}
