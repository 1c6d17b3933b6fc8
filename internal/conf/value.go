package conf

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// This file parses and formats the values of configuration keys: numbers, durations, sizes,
// addresses, labels and secret keys. The type of a key's field in Config selects the syntax.

// kind is the syntax of a key whose field is a string. It is zero for other keys.
type kind uint8

const (
	kindEndPoint kind = iota + 1
	kindHost
	kindHosts
	kindPath
	kindZone
	kindLabels
	kindPrefix
	kindArbitrators
	kindClusterName
	kindSubnets
)

// keyBytes is the length of a secret key after decoding.
const keyBytes = 32

// set parses and checks value, and stores it in the key's field. Its error does
// not name the key.
func (k *key) set(value string) error {
	switch field := k.field.(type) {
	case *string:
		s, err := k.parseString(value)
		if err != nil {
			return err
		}
		*field = s
	case *time.Duration:
		d, err := parseDuration(value, k.unit)
		if err != nil {
			return err
		}
		if d < time.Duration(k.min)*k.unit || d > time.Duration(k.max)*k.unit {
			return fmt.Errorf("%s is out of range: %s", formatDuration(d), k.limits())
		}
		*field = d
	case *uint64:
		n, err := parseBytes(value)
		if err != nil {
			return err
		}
		if n < uint64(k.min) || n > uint64(k.max) {
			return fmt.Errorf("%s is out of range: %s", formatBytes(n), k.limits())
		}
		*field = n
	default:
		return k.setInt(field, value)
	}
	return nil
}

func (k *key) setInt(field any, value string) error {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return fmt.Errorf("%q is not a number: %s", value, k.limits())
	}
	if err != nil || n < k.min || n > k.max {
		return fmt.Errorf("%s is out of range: %s", value, k.limits())
	}
	switch field := field.(type) {
	case *int:
		*field = int(n)
	case *uint16:
		*field = uint16(n)
	case *bool:
		*field = n == 1
	}
	return nil
}

// lacksUnit reports whether value is a bare number that a reader could take for another duration or size.
func (k *key) lacksUnit(value string) bool {
	_, isSize := k.field.(*uint64)
	n, err := strconv.ParseInt(value, 10, 64)
	return (isSize || k.unit != 0) && !k.tdengine && err == nil && n != 0
}

// get formats the key's field so that set can parse it.
func (k *key) get() string {
	switch field := k.field.(type) {
	case *string:
		return *field
	case *time.Duration:
		return formatDuration(*field)
	case *uint64:
		return formatBytes(*field)
	case *bool:
		if *field {
			return "1"
		}
		return "0"
	case *int:
		return strconv.Itoa(*field)
	case *uint16:
		return strconv.Itoa(int(*field))
	}
	panic("conf: unsupported field type for key " + k.name)
}

// parseString validates and normalizes the value of a key whose field is a string.
func (k *key) parseString(value string) (string, error) {
	if value == "" {
		if k.kind == kindPath && k.defaultValue != "" {
			return "", errors.New("a path is required")
		}
		return "", nil
	}

	switch k.kind {
	case kindEndPoint:
		return endPoint(value, k.port)
	case kindArbitrators:
		return arbitratorList(value, k.port)
	case kindHost:
		return host(value)
	case kindHosts:
		return hostList(value)
	case kindPath:
		if !filepath.IsAbs(value) {
			return "", fmt.Errorf("%q is not an absolute path", value)
		}
		return filepath.Clean(value), nil
	case kindPrefix:
		_, err := ParseServiceAddress(value)
		return value, err
	case kindSubnets:
		_, err := parseSubnets(value)
		return strings.ReplaceAll(value, " ", ""), err
	case kindClusterName:
		return value, CheckClusterName(value)
	case kindLabels:
		_, _, err := ParseLabels(value)
		return value, err
	}
	return ZoneName(value)
}

// ParseServiceAddress parses a value of the key serviceAddress.
func ParseServiceAddress(value string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(value)
	if err != nil || !p.Addr().Is4() || !p.Addr().IsGlobalUnicast() || p == p.Masked() {
		return netip.Prefix{}, fmt.Errorf("%q is not an IPv4 address with the prefix length of its subnet, such as 10.0.0.50/24", value)
	}
	return p, nil
}

// parseSubnets parses a list such as "10.0.0.7,10.1.0.0/24". It refuses 10.0.0.7/24, which may be meant as
// one machine, and the IPv4-mapped form, which would match no client.
func parseSubnets(list string) (subnets []netip.Prefix, _ error) {
	for item := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		item = strings.TrimSpace(item)
		subnet, err := netip.ParsePrefix(item)
		if !strings.Contains(item, "/") {
			var address netip.Addr
			address, err = netip.ParseAddr(item)
			subnet = netip.PrefixFrom(address, address.BitLen())
		}
		if err != nil || subnet != subnet.Masked() || subnet.Addr().Is4In6() {
			return nil, fmt.Errorf("%.60q is neither an IP address such as 10.0.0.7 nor a subnet such as 10.0.0.0/24", item)
		}
		subnets = append(subnets, subnet)
	}
	return subnets, nil
}

// ParseKey decodes a secret key from hexadecimal, or from standard or URL-safe base64 with or without
// padding. Its error does not include the input.
func ParseKey(s string) (key [keyBytes]byte, err error) {
	s = strings.TrimSpace(s)
	var b []byte
	if len(s) == hex.EncodedLen(keyBytes) {
		b, err = hex.DecodeString(s)
	} else {
		plain := strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(s, "="))
		b, err = base64.RawStdEncoding.Strict().DecodeString(plain) // Strict rejects non-canonical encodings
	}
	if err != nil || len(b) != keyBytes {
		return key, fmt.Errorf("not a %d-byte key in base64 or hexadecimal: generate one with openssl rand -base64 %d", keyBytes, keyBytes)
	}
	return [keyBytes]byte(b), nil
}

// host validates a host name or IP address. It returns a name in lower case.
func host(s string) (string, error) {
	const maxHost = 128
	if net.ParseIP(s) != nil {
		return s, nil
	}
	const allowed = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-"
	if s == "" || strings.ContainsAny(s[:1], ".-") || len(s) > maxHost || strings.Trim(s, allowed) != "" {
		return "", fmt.Errorf("%q is not a valid host name or IP address", s)
	}
	return strings.ToLower(s), nil
}

// hostList is like host for a list that is separated by commas.
func hostList(s string) (string, error) {
	for name := range strings.SplitSeq(s, ",") {
		if _, err := host(name); err != nil {
			return "", err
		}
	}
	return strings.ToLower(s), nil
}

// endPoint parses host:port or a host alone, and returns host:port. The port defaults to port.
func endPoint(s string, port int) (string, error) {
	name, number := s, strconv.Itoa(port)
	if net.ParseIP(strings.Trim(s, "[]")) != nil {
		name = strings.Trim(s, "[]")
	} else if strings.Contains(s, ":") {
		var err error
		if name, number, err = net.SplitHostPort(s); err != nil {
			return "", fmt.Errorf("%q is not host:port", s)
		}
	}
	name, err := host(name)
	if err != nil {
		return "", err
	}
	if n, err := strconv.ParseUint(number, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("%q: the port must be from 1 to 65535", s)
	}
	return net.JoinHostPort(name, number), nil
}

// parseDuration parses a number with a suffix from ns to d, or a bare integer as a multiple of unit.
func parseDuration(s string, unit time.Duration) (time.Duration, error) {
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		d := time.Duration(n) * unit
		if n != 0 && d/unit != time.Duration(n) {
			return 0, fmt.Errorf("%s is too long", s)
		}
		return d, nil
	}
	if days, ok := strings.CutSuffix(s, "d"); ok {
		n, err := strconv.ParseInt(days, 10, 32)
		if err == nil && n <= 36500 && n >= 0 {
			return time.Duration(n) * 24 * time.Hour, nil
		}
	} else if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	return 0, fmt.Errorf("%q is not a duration: expected a number with the unit ms, s, m, h or d (default %s)", s, unitNames[unit])
}

// unitNames holds the suffix for each unit of time.
var unitNames = map[time.Duration]string{
	24 * time.Hour:   "d",
	time.Hour:        "h",
	time.Minute:      "m",
	time.Second:      "s",
	time.Millisecond: "ms",
}

// formatDuration formats d in the largest unit that divides it.
func formatDuration(d time.Duration) string {
	for _, u := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second, time.Millisecond} {
		if d != 0 && d%u == 0 {
			return strconv.FormatInt(int64(d/u), 10) + unitNames[u]
		}
	}
	return d.String()
}

// byteUnits are the units of an amount of data, the largest first.
var byteUnits = []struct {
	name  string
	bytes uint64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// parseBytes parses an integer with a suffix from KiB to TiB, and returns bytes. The default unit
// is MiB.
func parseBytes(s string) (uint64, error) {
	number, unit := s, uint64(1<<20)
	for _, u := range byteUnits {
		if rest, ok := strings.CutSuffix(s, u.name); ok {
			number, unit = rest, u.bytes
		}
	}
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil || n > math.MaxInt64/unit {
		return 0, fmt.Errorf("%q is not a size: expected a number with the unit KiB, MiB, GiB or TiB (default MiB)", s)
	}
	return n * unit, nil
}

// formatBytes formats n in the largest unit that divides it. n must be a multiple of 1 KiB.
func formatBytes(n uint64) string {
	for _, u := range byteUnits {
		if n != 0 && n%u.bytes == 0 {
			return strconv.FormatUint(n/u.bytes, 10) + u.name
		}
	}
	return "0MiB"
}

var labelPattern = regexp.MustCompile(`^\s*(dc|rack)\s*=\s*([a-z0-9._-]{1,32})\s*$`)

// ParseLabels parses a case-insensitive list such as "rack=7,dc=b". Both keys are optional. Any
// other key is an error, because a mistyped label would give no protection.
func ParseLabels(text string) (site, rack string, err error) {
	values := map[string]string{}
	for part := range strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return r == ',' }) {
		m := labelPattern.FindStringSubmatch(part)
		if m == nil || values[m[1]] != "" {
			return "", "", fmt.Errorf("label %.40q: want 'rack=7,dc=b', each key once, with up to 32 letters, digits, dots and dashes",
				part)
		}
		values[m[1]] = m[2]
	}
	return values["dc"], values["rack"], nil
}

// Arbitrators returns the endpoints in a value of the setting arbitrator: none, one, or one and
// its spare.
func Arbitrators(setting string) []string {
	if setting == "" {
		return nil
	}
	return strings.Split(setting, ",")
}

// arbitratorList checks and normalizes a value of the setting arbitrator.
func arbitratorList(value string, port int) (_ string, err error) {
	list := Arbitrators(value)
	if len(list) > 2 {
		return "", fmt.Errorf("%q has %d endpoints: expected an arbitrator and at most one spare", value, len(list))
	}
	for i := range list {
		if list[i], err = endPoint(strings.TrimSpace(list[i]), port); err != nil {
			return "", err
		}
	}
	if len(list) == 2 && list[0] == list[1] {
		return "", fmt.Errorf("%q names one arbitrator twice", value)
	}
	return strings.Join(list, ","), nil
}
