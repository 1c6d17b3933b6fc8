package sql

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// This file takes a JSON tag apart. A query does that for every table, and nearly all tags are compact
// objects of plain texts. Those are cut in place, which is twenty times as fast as package json.

// Member is a member of a JSON object.
type Member struct {
	Name string
	Raw  string // the value as JSON
}

// AppendMembers appends the members of a valid JSON value, which has none unless it is an object. If a
// name occurs twice, the later member counts. The results may share the memory of object.
func AppendMembers(dst []Member, object string) []Member {
	if members, ok := appendPlainMembers(dst, object); ok {
		return members
	}
	var members map[string]json.RawMessage
	_ = json.Unmarshal([]byte(object), &members) // other values have no members
	for name, raw := range members {
		dst = append(dst, Member{name, string(raw)})
	}
	return dst
}

// MemberOf returns the value of a member as JSON, or "" if there is none.
func MemberOf(object, name string) (raw string) {
	var buffer [16]Member
	for _, m := range AppendMembers(buffer[:0], object) {
		if m.Name == name {
			raw = m.Raw
		}
	}
	return raw
}

// appendPlainMembers returns false unless object has the form {"a":"b","c":"d"}, without escapes.
func appendPlainMembers(dst []Member, object string) ([]Member, bool) {
	if !strings.HasPrefix(object, "{") || !isPlain(object) {
		return nil, false
	}
	for object != "}" {
		name := quotedPrefix(object[1:]) // after the brace or a comma
		rest, hasColon := strings.CutPrefix(object[1+len(name):], ":")
		raw := quotedPrefix(rest)
		object = rest[len(raw):]
		if name == "" || !hasColon || raw == "" || object == "" {
			return nil, false
		}
		dst = append(dst, Member{name[1 : len(name)-1], raw})
	}
	return dst, true
}

// quotedPrefix returns the quoted text with which s starts, including the quotes, or "".
func quotedPrefix(s string) string {
	if !strings.HasPrefix(s, `"`) {
		return ""
	}
	length := strings.IndexByte(s[1:], '"')
	if length < 0 {
		return ""
	}
	return s[:length+2]
}

// isPlain reports whether package json would decode the texts within s without changing them.
func isPlain(s string) bool { return strings.IndexByte(s, '\\') < 0 && utf8.ValidString(s) }

// JSONText decodes a valid JSON value if it is a text. The result may share the memory of raw.
func JSONText(raw string) (string, bool) {
	if !strings.HasPrefix(raw, `"`) {
		return "", false
	}
	if isPlain(raw) && quotedPrefix(raw) == raw {
		return raw[1 : len(raw)-1], true
	}
	var decoded string
	err := json.Unmarshal([]byte(raw), &decoded)
	return decoded, err == nil
}
