package collector

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"

	"github.com/tarbitrator/tarbitrator/cli/split"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// This file reads a configuration of Telegraf, and replaces the collector's outputs in it.
//
// Invariant: no setting is lost. The text of all other plugins stays, and a setting of the outputs is either
// carried over or makes the file an error. Only the outputs are decoded, because Telegraf allows variables
// such as ${PORT} in places where TOML does not.

// A section is the text of one plugin or table, with the comment lines directly above it.
type section struct {
	name string // such as "inputs.cpu"; empty for the start of the file
	text string
}

var (
	sectionStart    = regexp.MustCompile(`(?m)^(?:#.*\n)*[ \t]*\[\[?[ \t]*(\w+(?:\.\w+)?)[ \t]*\].*\n?`)
	generatedAlias  = regexp.MustCompile(`(?m)^\s*alias\s*=\s*"` + aliasPrefix + `.*?(-report)?"`)
	generatedPass   = regexp.MustCompile(`^(!\()?` + regexp.QuoteMeta(narrowFilter) + `\d+\)?$`)
	lenient         = regexp.MustCompile(`(?m)^[^#\n]*handling=lenient`)
	ceiling         = regexp.MustCompile(`ceiling=(\d+)`)
	windowSetting   = regexp.MustCompile(`(?m)^[ \t]*max_undelivered_messages\s*=.*\n`)
	retainedSetting = regexp.MustCompile(`(?m)^[ \t]*omit_retained\s*=.*\n`)
)

// omitRetained is the line that keeps a dead sensor from seeming alive.
const omitRetained = "  omit_retained = true # at each connection, the broker sends its retained messages again"

func splitSections(text string) (sections []section) {
	name, start := "", 0
	for _, at := range sectionStart.FindAllStringSubmatchIndex(text, -1) {
		sections = append(sections, section{name, text[start:at[0]]})
		name, start = text[at[2]:at[3]], at[0]
	}
	return append(sections, section{name, text[start:]})
}

// writesRows reports whether s is an output of the collector for its rows.
func (s section) writesRows() bool {
	return strings.HasPrefix(s.name, "outputs.influxdb") && lenient.MatchString(s.text)
}

// reportsBuffer reports whether s is one of the two plugins that report a full buffer.
func (s section) reportsBuffer() bool {
	match := generatedAlias.FindStringSubmatch(s.text)
	return match != nil && match[1] != ""
}

// A telegrafFile is a configuration of Telegraf with the outputs of one collector.
type telegrafFile struct {
	sections []section
	outputs  outputs
}

func parseTelegrafFile(text string) (f telegrafFile, _ error) {
	text, _ = textfile.ReadAll(strings.NewReader(text)) // a string cannot fail
	f.sections = splitSections(text)

	var found []outputs
	for _, s := range f.sections {
		if !s.writesRows() {
			continue
		}
		o, err := decodeOutput(s, f.readsMQTT())
		if err != nil {
			return f, fmt.Errorf("[[%s]]: %w", s.name, err)
		}
		found = append(found, o)
	}
	if len(found) == 0 {
		return f, errors.New("it has no output for Telegraf with the header Prefer: handling=lenient; " +
			"name a file that tnode collector add has printed for Telegraf or MQTT")
	}

	// The outputs for narrow and for wide metrics differ in their sizes, and only one holds the CA.
	f.outputs = found[0]
	for _, other := range found[1:] {
		f.outputs.CA = max(f.outputs.CA, other.CA)
		other.CA, other.Rate, other.MinBuffer = f.outputs.CA, f.outputs.Rate, f.outputs.MinBuffer
		if !reflect.DeepEqual(other, f.outputs) {
			return f, errors.New("its outputs differ in their login, hosts or filters: " +
				"make them equal, or give each collector a file of its own")
		}
	}
	return f, nil
}

// outputSettings are the keys of Telegraf's outputs for InfluxDB 1 and 2 that the template sets.
type outputSettings struct {
	URLs          []string          `toml:"urls"`
	Token         string            `toml:"token"`
	Bucket        string            `toml:"bucket"`
	Username      string            `toml:"username"`
	Password      string            `toml:"password"`
	Database      string            `toml:"database"`
	Timeout       string            `toml:"timeout"`
	FlushInterval string            `toml:"flush_interval"`
	BatchSize     int               `toml:"metric_batch_size"`
	BufferLimit   int               `toml:"metric_buffer_limit"`
	Headers       map[string]string `toml:"http_headers"`
	Metricpass    string            `toml:"metricpass"`
	Namedrop      []string          `toml:"namedrop"`
}

var (
	// replacedKeys are those of outputSettings, and those that have no effect on the rows.
	replacedKeys = strings.Fields(`urls token bucket username password database timeout flush_interval metric_buffer_limit
		http_headers metricpass namedrop alias metric_batch_size organization skip_database_creation`)

	// Both kinds of output have these keys, with the same meaning.
	connectionKeys = strings.Fields(`tls_ca tls_cert tls_key tls_key_pwd tls_server_name tls_min_version insecure_skip_verify
		http_proxy local_address content_encoding flush_jitter log_level`)
	selectionKeys = strings.Fields(`namepass tagpass tagdrop fieldinclude fieldexclude fieldpass fielddrop taginclude tagexclude
		name_override name_prefix name_suffix influx_uint_support`)
)

// decodeOutput returns the settings of a section for which writesRows is true.
func decodeOutput(s section, mqtt bool) (o outputs, err error) {
	settings, err := decodePlugin[outputSettings](s)
	if err != nil {
		return o, err
	}
	keys, err := decodePlugin[map[string]any](s)
	if err != nil {
		return o, err
	}

	known := slices.Concat(replacedKeys, connectionKeys, selectionKeys)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if !slices.Contains(known, key) {
			return o, fmt.Errorf("the new outputs cannot keep the setting %s: remove it first", key)
		}
	}
	if settings.Metricpass != "" && !generatedPass.MatchString(settings.Metricpass) {
		return o, errors.New("the new outputs need metricpass for themselves: move your filter to the inputs first")
	}

	if o, err = settings.outputs(mqtt); err != nil {
		return o, err
	}
	if o.Connection, err = encodeKeys(keys, connectionKeys); err != nil {
		return o, err
	}
	o.Selection, err = encodeKeys(keys, selectionKeys)
	return o, err
}

// decodePlugin decodes the settings in a section such as [[outputs.influxdb]].
func decodePlugin[T any](s section) (settings T, _ error) {
	var file map[string]map[string][]T
	if err := toml.Unmarshal([]byte(s.text), &file); err != nil {
		return settings, err
	}
	kind, name, _ := strings.Cut(s.name, ".")
	if len(file) != 1 || len(file[kind]) != 1 || len(file[kind][name]) != 1 {
		return settings, errors.New("a table of another plugin follows its settings: move that table above the output")
	}
	return file[kind][name][0], nil
}

// encodeKeys returns the entries of settings that have one of the keys, each after a newline.
func encodeKeys(settings map[string]any, keys []string) (text string, _ error) {
	for _, key := range keys {
		value, ok := settings[key]
		if !ok {
			continue
		}
		encoded, err := encodeValue(value)
		if err != nil {
			return "", err
		}
		text += "\n  " + key + " = " + encoded
	}
	return text, nil
}

// encodeValue returns value as TOML on one line. The library would put a key such as line.id in single quotes,
// which Telegraf cannot parse.
func encodeValue(value any) (string, error) {
	table, isTable := value.(map[string]any)
	if !isTable {
		var line bytes.Buffer
		err := toml.NewEncoder(&line).SetTablesInline(true).Encode(map[string]any{"v": value})
		return strings.TrimSpace(strings.TrimPrefix(line.String(), "v = ")), err
	}

	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(table)) {
		encoded, err := encodeValue(table[key])
		if err != nil {
			return "", err
		}
		pairs = append(pairs, strconv.Quote(key)+" = "+encoded)
	}
	return "{" + strings.Join(pairs, ", ") + "}", nil
}

func (s outputSettings) outputs(mqtt bool) (o outputs, err error) {
	o = newOutputs(s.Username, s.Password, s.Database, s.URLs, mqtt)
	if s.Token != "" {
		o.Account, o.Password, _ = strings.Cut(s.Token, ":")
		o.Database = s.Bucket
	}
	if !plainName.MatchString(o.Account) || o.Password == "" || o.Database == "" || len(o.URLs) == 0 {
		return o, errors.New(`expected urls, a bucket, and a token of the form "ACCOUNT:PASSWORD"`)
	}
	if _, policy, found := strings.Cut(o.Database, "/"); found {
		return o, fmt.Errorf("the new outputs cannot name a retention policy: remove %q from the bucket first", "/"+policy)
	}

	// A distant link may have needed a longer timeout.
	if s.Timeout != "" {
		if o.Timeout, err = time.ParseDuration(s.Timeout); err != nil || o.Timeout < time.Second/10 || o.Timeout > time.Minute {
			return o, fmt.Errorf(`expected a timeout from "100ms" to "1m", not %q`, s.Timeout)
		}
	}
	if s.FlushInterval != "" {
		o.FlushInterval = s.FlushInterval
	}

	o.OtherHeaders = maps.Clone(s.Headers)
	delete(o.OtherHeaders, "Prefer")

	// A file without a ceiling keeps the size of its batch, because its link may not carry a larger one.
	const telegrafBatch = 1000
	rate := o.rateOfBatch(min(cmp.Or(s.BatchSize, telegrafBatch), 1e6))
	if match := ceiling.FindStringSubmatch(s.Headers["Prefer"]); match != nil {
		rate, _ = strconv.Atoi(match[1]) // the largest int if it overflows
	}
	o.Rate = min(max(rate, minRate), maxRate)
	if s.BufferLimit > o.Buffer() {
		o.MinBuffer = s.BufferLimit
	}

	for _, pattern := range s.Namedrop {
		if strings.Contains(pattern, "-----BEGIN") {
			o.CA += pattern
		} else if pattern != reportName {
			o.Dropped = append(o.Dropped, pattern)
		}
	}
	return o, nil
}

// readsMQTT reports whether the file has an input for MQTT.
func (f telegrafFile) readsMQTT() bool {
	return slices.ContainsFunc(f.sections, func(s section) bool { return s.name == "inputs.mqtt_consumer" })
}

// render returns the file with f.outputs in the place of its first output.
func (f telegrafFile) render() (string, error) {
	pending, err := render("outputs", f.outputs)
	if err != nil {
		return "", err
	}

	var text strings.Builder
	for _, s := range f.sections {
		switch {
		case s.writesRows(), s.reportsBuffer():
			if pending != "" {
				text.WriteString(pending + "\n")
			}
			pending = ""
		case s.name == "inputs.mqtt_consumer":
			text.WriteString(f.renewSubscription(s.text))
		case strings.HasPrefix(s.name, "processors.") && strings.Contains(s.text, split.MatchGroup):
			text.WriteString(f.outputs.Version.RenewDollars(s.text))
		default:
			text.WriteString(s.text)
		}
	}
	return strings.TrimRight(text.String(), "\n") + "\n", nil
}

// renewSubscription returns the text of an input for MQTT with the keys that depend on the outputs and on the release.
func (f telegrafFile) renewSubscription(text string) string {
	version := f.outputs.Version
	header := sectionStart.FindString(text)
	settings := windowSetting.ReplaceAllString(text[len(header):], "")
	if !version.Stalls() {
		header = strings.Replace(header, version.RestartAdvice("# ")+"\n", "", 1)
	}

	switch {
	case !version.OmitsRetained():
		settings = retainedSetting.ReplaceAllString(settings, "")
	case !retainedSetting.MatchString(settings): // otherwise the user may have chosen false
		settings = omitRetained + "\n" + settings
	}

	// A smaller window would limit the size of a batch, and so the rate.
	return header + f.outputs.Window() + "\n" + f.outputs.Version.RenewDollars(settings)
}
