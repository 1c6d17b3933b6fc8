package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has all requests to InfluxDB. Each is a GET with a SHOW or SELECT (M1).

// Source is a database of InfluxDB 1.x.
type Source struct {
	Address, Database string
	User, Password    string // sent only in the header Authorization
	TLS               bool
}

// ParseSource parses influxdb://[USER@]HOST[:PORT]/DATABASE, or influxdbs:// for TLS. Its errors omit
// the text, which may contain a password.
func ParseSource(text string) (Source, error) {
	errForm := errors.New("expected influxdb://[USER@]HOST[:PORT]/DATABASE, or influxdbs:// for TLS")
	u, err := url.Parse(text)
	if err != nil {
		return Source{}, errForm
	}
	if _, has := u.User.Password(); has {
		return Source{}, errors.New("a password in the address is visible to other users: " +
			"enter it at the prompt, or use --from-password-file")
	}
	s := Source{
		Address:  net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "8086")),
		Database: strings.TrimPrefix(u.Path, "/"), User: u.User.Username(), TLS: u.Scheme == "influxdbs",
	}
	knownScheme := s.TLS || u.Scheme == "influxdb"
	hasExtras := u.RawQuery != "" || u.Fragment != "" || strings.Contains(s.Database, "/")
	if !knownScheme || hasExtras || u.Hostname() == "" || s.Database == "" {
		return Source{}, errForm
	}
	return s, nil
}

// String omits the credentials.
func (s Source) String() string { return s.Address + "/" + s.Database }

const (
	messagePack = "application/x-msgpack"
	// sourceTimeout limits each wait for the source. It sends nothing while it counts a shard.
	sourceTimeout = 30 * time.Minute
)

// query runs one statement, and passes its rows to onRow as they arrive. It returns an error of onRow unchanged.
func (s Source) query(ctx context.Context, statement string, onRow rowFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(sourceTimeout, func() { cancel(fmt.Errorf("no response for %s", sourceTimeout)) })
	defer watchdog.Stop()
	var rowErr error
	body, err := s.send(ctx, statement)
	if err == nil {
		defer body.Close()
		err = decodeResponse(watchedReader{body, watchdog}, func(s *series, row []value) error {
			rowErr = onRow(s, row)
			return rowErr
		})
	}
	if err == nil || rowErr != nil {
		return rowErr
	}

	// No other cause is wrapped: a caller would take a network error for one of the target.
	if !errors.Is(err, errTooManyBuckets) {
		err = errors.New(cmp.Or(context.Cause(ctx), err).Error())
	}
	return fmt.Errorf("query InfluxDB at %s: %.200s: %w", s.Address, statement, err)
}

type watchedReader struct {
	io.Reader
	watchdog *time.Timer
}

func (r watchedReader) Read(b []byte) (int, error) {
	r.watchdog.Reset(sourceTimeout)
	return r.Reader.Read(b)
}

// send returns the body of a successful response. The caller must close it.
func (s Source) send(ctx context.Context, statement string) (io.ReadCloser, error) {
	parameters := url.Values{"db": {s.Database}, "q": {statement}, "epoch": {"ns"}, "chunked": {"true"}}
	u := url.URL{Scheme: "http", Host: s.Address, Path: "/query", RawQuery: parameters.Encode()}
	if s.TLS {
		u.Scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", messagePack)
	request.Header.Set("Accept-Encoding", "identity") // compression would slow the source down
	if s.User != "" {
		request.SetBasicAuth(s.User, s.Password)
	}

	response, err := http.DefaultTransport.RoundTrip(request) // follows no redirect
	if err != nil {
		return nil, err
	}
	contentType := response.Header.Get("Content-Type")
	if response.StatusCode == http.StatusOK && contentType == messagePack {
		return response.Body, nil
	}

	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusUnauthorized, response.StatusCode == http.StatusForbidden:
		return nil, fmt.Errorf("%s: name an administrator, as in influxdb://admin@%s", response.Status, s)
	case contentType == messagePack:
		return nil, cmp.Or(decodeResponse(response.Body, func(*series, []value) error { return nil }), errors.New(response.Status))
	}
	return nil, fmt.Errorf("%s with content type %q: the source must be InfluxDB 1.4 to 1.8", response.Status, contentType)
}

// show runs a SHOW statement. It passes the name of each row's series, and the texts of the named columns.
func (s Source) show(ctx context.Context, statement string, columns []string, onRow func(name string, texts []string) error) error {
	return s.query(ctx, statement, func(head *series, row []value) error {
		texts := make([]string, len(columns))
		for i, column := range columns {
			at := slices.Index(head.columns, column)
			if at < 0 {
				return fmt.Errorf("query InfluxDB at %s: %s: the result has no column %s", s.Address, statement, column)
			}
			texts[i] = row[at].text
			if row[at].typ == col.TypeBool {
				texts[i] = fmt.Sprint(row[at].bits == 1)
			}
		}
		return onRow(head.name, texts)
	})
}

var identifierEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// identifier quotes a name for InfluxQL.
func identifier(name string) string { return `"` + identifierEscaper.Replace(name) + `"` }

// A span is a range of nanoseconds since 1970 that includes both ends.
type span struct{ first, last int64 }

func (s span) condition() string { return fmt.Sprintf("time >= %d AND time <= %d", s.first, s.last) }

const day = 24 * time.Hour

// nanoseconds converts t, which it limits to the times that InfluxDB accepts.
func nanoseconds(t time.Time) int64 {
	return min(max(int64(t.Sub(time.Unix(0, 0))), math.MinInt64+2), math.MaxInt64-1) // Sub saturates
}

// policies returns the retention policies with their shard groups.
func (s Source) policies(ctx context.Context) (list []*policy, err error) {
	columns := []string{"name", "duration", "shardGroupDuration", "default"}
	err = s.show(ctx, "SHOW RETENTION POLICIES", columns, func(_ string, texts []string) error {
		p := &policy{name: texts[0], isDefault: texts[3] == "true"}
		list = append(list, p)
		return p.parseDurations(texts[1], texts[2])
	})
	if err != nil {
		return nil, err
	}
	columns = []string{"database", "retention_policy", "start_time", "end_time"}
	return list, s.show(ctx, "SHOW SHARD GROUPS", columns, func(_ string, texts []string) error {
		at := slices.IndexFunc(list, func(p *policy) bool { return p.name == texts[1] })
		if texts[0] != s.Database || at < 0 {
			return nil
		}
		return list[at].parseShardGroup(texts[2], texts[3])
	})
}

func (p *policy) parseDurations(retention, shardGroup string) (err error) {
	if p.retention, err = time.ParseDuration(retention); err == nil {
		p.shardDuration, err = time.ParseDuration(shardGroup)
	}
	if err != nil {
		return fmt.Errorf("read retention policy %q: %w", p.name, err)
	}
	return nil
}

func (p *policy) parseShardGroup(start, end string) error {
	from, fromErr := time.Parse(time.RFC3339, start)
	to, toErr := time.Parse(time.RFC3339, end)
	if err := cmp.Or(fromErr, toErr); err != nil {
		return fmt.Errorf("read the shard groups of retention policy %q: %w", p.name, err)
	}
	p.shardGroups = append(p.shardGroups, span{nanoseconds(from), nanoseconds(to.Add(-1))})
	return nil
}

// fieldTypes maps the types of InfluxDB to those of columns, and typeNames is its inverse.
var (
	fieldTypes = map[string]col.Type{
		"float":    col.TypeDouble,
		"integer":  col.TypeBigInt,
		"unsigned": col.TypeUBigInt,
		"string":   col.TypeVarchar,
		"boolean":  col.TypeBool,
	}
	typeNames = map[col.Type]string{
		col.TypeDouble:  "float",
		col.TypeBigInt:  "integer",
		col.TypeUBigInt: "unsigned",
		col.TypeVarchar: "string",
		col.TypeBool:    "boolean",
	}
)

// maxFields limits the fields of all measurements of a retention policy, and thus the measurements.
const maxFields = 200_000

var errTooManyFields = fmt.Errorf("the source has more than %d fields: drop the measurements that you do not need", maxFields)

// measurements returns those that p may have, without their fields.
func (s Source) measurements(ctx context.Context, p *policy) (list []*measurement, err error) {
	err = s.show(ctx, "SHOW MEASUREMENTS", []string{"name"}, func(_ string, texts []string) error {
		if len(list) == maxFields {
			return errTooManyFields
		}
		list = append(list, &measurement{policy: p, name: texts[0], fields: map[string]*field{}})
		return nil
	})
	return list, err
}

// reservedKeys are field keys that InfluxDB stores, but whose values no query returns. It answers with the measurement's
// metadata instead, in rows of 1970 that ignore the condition.
var reservedKeys = []string{"_name", "_fieldKey", "_seriesKey", "_tagKey", "_tagValue"}

// readFields sets m.fields and m.unreadable. One query for all measurements would occupy InfluxDB for many minutes if
// it has hundreds of measurements and shards.
func (s Source) readFields(ctx context.Context, m *measurement) error {
	return s.show(ctx, "SHOW FIELD KEYS FROM "+m.identifier(), []string{"fieldKey", "fieldType"}, func(name string, texts []string) error {
		m.policy.fieldCount++
		if m.policy.fieldCount > maxFields {
			return errTooManyFields
		}
		if slices.Contains(reservedKeys, texts[0]) {
			if !slices.Contains(m.unreadable, texts[0]) { // it has a row for each type
				m.unreadable = append(m.unreadable, texts[0])
			}
			return nil
		}

		typ, known := fieldTypes[texts[1]]
		if !known {
			return fmt.Errorf("field %q of measurement %q has the unsupported type %q", texts[0], name, texts[1])
		}
		if m.fields[texts[0]] == nil {
			m.fields[texts[0]] = &field{key: texts[0]}
		}
		f := m.fields[texts[0]]
		f.types = append(f.types, typ)
		return nil
	})
}

func (m *measurement) identifier() string {
	return identifier(m.policy.name) + "." + identifier(m.name)
}

// from returns the clauses that select the points of m in a span.
func (m *measurement) from(within span) string {
	return fmt.Sprintf("FROM %s WHERE %s", m.identifier(), within.condition())
}

// countSeries returns the number of series of m, but at most limit.
func (s Source) countSeries(ctx context.Context, m *measurement, limit int) (n int, err error) {
	statement := fmt.Sprintf("SHOW SERIES FROM %s LIMIT %d", m.identifier(), limit)
	err = s.query(ctx, statement, func(*series, []value) error {
		n++
		return nil
	})
	return n, err
}

// needsFieldList reports whether a query of the span must name its fields, because a wildcard would give wrong values.
func (m *measurement) needsFieldList(within span) bool {
	return len(m.unreadable) > 0 || m.mayMixTypes(within)
}

// count returns a unit for each day of the pieces on which m has values, in ascending order. The source may limit the days of
// a query, and those between the pieces count too. After that refusal, count asks for each half.
func (s Source) count(ctx context.Context, m *measurement, pieces ...span) ([]unit, error) {
	within := span{pieces[0].first, pieces[len(pieces)-1].last}
	units, err := s.countOnce(ctx, m, within)
	if !errors.Is(err, errTooManyBuckets) || within.withinDay() {
		return units, err
	}

	if len(pieces) == 1 {
		pieces = within.halves()
	}
	if units, err = s.count(ctx, m, pieces[:len(pieces)/2]...); err != nil {
		return nil, err
	}
	later, err := s.count(ctx, m, pieces[len(pieces)/2:]...)
	return append(units, later...), err
}

// countOnce is count with one query.
func (s Source) countOnce(ctx context.Context, m *measurement, within span) (units []unit, err error) {
	selected := "COUNT(*)"
	if m.needsFieldList(within) {
		selected = m.typedFields().counts()
	}
	statement := "SELECT " + selected + " " + m.from(within) + " GROUP BY time(1d) fill(none)"
	err = s.query(ctx, statement, func(_ *series, row []value) error {
		midnight := time.Unix(0, int64(row[0].bits))
		u := unit{span: span{max(within.first, nanoseconds(midnight)), min(within.last, nanoseconds(midnight.Add(day-1)))}}
		for _, v := range row[1:] {
			u.values += int64(v.bits)
		}
		if u.values > 0 {
			units = append(units, u)
		}
		return nil
	})
	return units, err
}

// newestType returns the type of a field in the newest unit that has a value of it.
func (s Source) newestType(ctx context.Context, m *measurement, f *field) (typ col.Type, err error) {
	for _, u := range slices.Backward(m.units) {
		statement := fmt.Sprintf("SELECT %s::field %s LIMIT 1", identifier(f.key), m.from(u.span))
		err := s.query(ctx, statement, func(_ *series, row []value) error {
			typ = row[len(row)-1].typ
			return nil
		})
		if err != nil || typ != col.TypeNull {
			return typ, err
		}
	}
	return f.types[0], nil
}

// hasLargeInteger reports whether a field has an integer beyond 2^53, which a DOUBLE may round.
func (s Source) hasLargeInteger(ctx context.Context, m *measurement, f *field) (found bool, err error) {
	for _, u := range slices.Backward(m.units) {
		statement := fmt.Sprintf("SELECT %[1]s::field %[2]s AND (%[1]s::field >= %[3]d OR %[1]s::field <= -%[3]d) LIMIT 1",
			identifier(f.key), m.from(u.span), int64(1<<53))
		err = s.query(ctx, statement, func(_ *series, row []value) error {
			found = row[len(row)-1].typ.Integer()
			return nil
		})
		if err != nil || found {
			break
		}
	}
	return found, err
}

// maxContinuousQueries limits those that the plan lists.
const maxContinuousQueries = 10_000

// continuousQueries returns the statements that have created those of the database.
func (s Source) continuousQueries(ctx context.Context) (list []string, err error) {
	err = s.show(ctx, "SHOW CONTINUOUS QUERIES", []string{"query"}, func(database string, texts []string) error {
		if database == s.Database && len(list) < maxContinuousQueries {
			list = append(list, fmt.Sprintf("%.4000s", texts[0]))
		}
		return nil
	})
	return list, err
}

// read passes the points of a unit to onRow, series by series. The first column is the time.
func (s Source) read(ctx context.Context, m *measurement, u unit, onRow rowFunc) error {
	selected := "*::field"
	if m.needsFieldList(u.span) {
		fields := m.typedFields()
		selected, onRow = fields.selection(), fields.merging(onRow)
	}
	return s.query(ctx, "SELECT "+selected+" "+m.from(u.span)+" GROUP BY *", onRow)
}
