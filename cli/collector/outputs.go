package collector

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"
)

// This file sizes Telegraf's outputs. docs/internals/decisions/0090-telegraf-outputs.md has the alternatives.
//
// Telegraf picks a random host for each batch, and remembers no failure. While one host of two is dead,
// every second batch therefore waits for the timeout, and the size of a batch limits the rate.
// A full batch must also cross the link within that timeout, so a higher rate needs a faster link.

// The limits of Options.Rate, in metrics a second.
const (
	DefaultRate     = 4000
	DefaultMQTTRate = 3000 // it has the same batch
	minRate         = 100
	maxRate         = 30_000 // a batch of ordinary lines stays below the 16 MiB of a request
)

const (
	defaultTimeout = 2 * time.Second

	// headroom, in percent, covers the time to store a batch, and runs of batches that pick the dead host.
	headroom = 25

	// A buffer holds a full outage of this length, and the timeouts around it.
	outageSeconds = 62.5
	minBuffer     = 250_000
	minWideBuffer = 100_000

	// narrowFilter selects the metrics of which a batch always fits into a request. The output for InfluxDB 1
	// would drop a longer batch. Narrow appends the limit for the bytes of a metric's names and values.
	narrowFilter = "size(fields) <= 15 && size(bytes('%s%s%s'.format([name, tags, fields]))) <= "

	// maxBatchText limits the names and values of a batch. The rest of a request's 16 MiB is for escapes and timestamps.
	maxBatchText = 12 << 20

	// wideShare is Rate divided by the rate of the other metrics. With 16 fields, they carry more values than Rate.
	wideShare = 12

	aliasPrefix = "tnode-"       // marks the plugins that the template "outputs" has written
	reportName  = "tnode_buffer" // the metric that reports a full buffer
)

// CheckRate returns an error unless rate is valid, or 0 for the default.
func CheckRate(rate int) error {
	if rate != 0 && (rate < minRate || rate > maxRate) {
		return fmt.Errorf("--rate needs %d to %d metrics a second; for more, divide the inputs among several collectors", minRate, maxRate)
	}
	return nil
}

// outputs is the data of the template "outputs".
type outputs struct {
	Account, Password, Database string
	URLs                        []string
	CA                          string // PEM certificates that the file itself holds

	Rate          int              // the metrics a second that it writes while a host is dead
	MQTT          bool             // the file reads from a broker
	Version       telegraf.Version // of Telegraf, if the file reads from a broker
	Timeout       time.Duration
	FlushInterval string
	MinBuffer     int

	// The settings that a user may have added. Each line of the two texts follows a newline.
	Connection   string            // TOML for all outputs
	Selection    string            // TOML for the outputs that write rows
	Dropped      []string          // the patterns of namedrop
	OtherHeaders map[string]string // all but Prefer
}

func newOutputs(account, password, database string, urls []string, mqtt bool) outputs {
	o := outputs{
		Account: account, Password: password, Database: database, URLs: urls,
		Rate: DefaultRate, MQTT: mqtt, Timeout: defaultTimeout, FlushInterval: "1s", Dropped: []string{reportName},
	}
	if mqtt {
		o.Rate = DefaultMQTTRate
	}
	return o
}

// Alias names the outputs in Telegraf's log and in its own metrics.
func (o outputs) Alias() string { return aliasPrefix + o.Account }

// Batch returns the size of a batch.
func (o outputs) Batch() int { return int(math.Round(float64(o.Rate) * o.batchSeconds())) }

// batchSeconds returns the time whose metrics fill a batch. On average, a batch waits for half of the timeout.
// A broker sends nothing meanwhile, so the next batch must then still cross from the broker to Telegraf.
func (o outputs) batchSeconds() float64 {
	seconds := o.Timeout.Seconds() / 2 * (100 + headroom) / 100
	if o.MQTT {
		return seconds * DefaultRate / DefaultMQTTRate
	}
	return seconds
}

// Narrow returns the filter of the output for InfluxDB 1.
func (o outputs) Narrow() string { return narrowFilter + strconv.Itoa(maxBatchText/o.Batch()) }

// highestRate returns the limit of Rate. A longer timeout needs a larger batch for the same rate.
func (o outputs) highestRate() int { return int(min(maxRate, maxRate*defaultTimeout/o.Timeout)) }

// Buffer returns the number of metrics that Telegraf keeps while it cannot write.
func (o outputs) Buffer() int { return max(int(float64(o.Rate)*outageSeconds), minBuffer, o.MinBuffer) }

// rateOfBatch is the inverse of Batch.
func (o outputs) rateOfBatch(size int) int { return int(math.Round(float64(size) / o.batchSeconds())) }

// WideRate is like Rate for the metrics that narrowFilter rejects. Below DefaultRate it falls only once its batch
// would exceed the other one, so that a renewed file writes them no slower than before.
func (o outputs) WideRate() int {
	withSameBatch := int(float64(o.Batch()) / o.wideCycle().Seconds())
	return max(o.Rate/wideShare, min(DefaultRate/wideShare, withSameBatch))
}

// wideCycle returns the mean time of a batch of the output for InfluxDB 2. A failure ends its flush, so it
// writes one batch on average for each timeout and the wait for the next flush.
func (o outputs) wideCycle() time.Duration { return o.Timeout + time.Second }

// WideBatch is like Batch for WideRate.
func (o outputs) WideBatch() int { return int(float64(o.WideRate()) * o.wideCycle().Seconds()) }

// WideBuffer is like Buffer for WideRate.
func (o outputs) WideBuffer() int { return max(minWideBuffer, o.MinBuffer) }

// Headers returns the HTTP headers of an output with the given rate, as a TOML table. The hosts compare
// that rate and the release of Telegraf with the actual ones, for tnode doctor.
func (o outputs) Headers(rate int) string {
	madeFor := telegraf.NoMQTT
	if o.MQTT {
		madeFor = o.Version.String()
	}
	pairs := []string{fmt.Sprintf(`Prefer = "handling=lenient, ceiling=%d, mqtt=%s"`, rate, madeFor)}
	for _, name := range slices.Sorted(maps.Keys(o.OtherHeaders)) {
		pairs = append(pairs, strconv.Quote(name)+" = "+strconv.Quote(o.OtherHeaders[name]))
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}

// ReportURLs returns the URLs for the reports of a full buffer. Telegraf appends /write.
func (o outputs) ReportURLs() (urls []string) {
	for _, u := range o.URLs {
		urls = append(urls, strings.TrimSuffix(u, "/")+"/buffer")
	}
	return urls
}

// windowSize returns the number of MQTT messages that may await their acknowledgement. They must fill a batch.
func (o outputs) windowSize() int { return min(o.Batch(), 65_535) } // the limit of MQTT

// Window returns the line that sets windowSize in Telegraf's input for MQTT.
func (o outputs) Window() string {
	return fmt.Sprintf("  max_undelivered_messages = %d # a full batch", o.windowSize())
}

func (o outputs) brokerAdvice() string {
	return fmt.Sprintf("The broker must allow %d unacknowledged messages: in mosquitto, max_inflight_messages %[1]d.", o.windowSize())
}
