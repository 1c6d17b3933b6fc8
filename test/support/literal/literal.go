// Package literal reads and writes Go structs in test scripts, in a notation that omits zero fields:
//
//	Group:2 Change:{AddLearner:[{Replica:4 UUID:@c}]} Reason:"by hand" Lasting:true
//
// @c stands for id.UUID{'c'}. A string needs no quotes if it is one word.
package literal

import (
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

var (
	token = regexp.MustCompile(`"[^"]*"|@\w|[\w.]+| +`)
	word  = regexp.MustCompile(`^[a-zA-Z][\w.]*$`)
)

// Parse sets the fields in text on the struct that to points to. It uses their JSON names. A duration
// may be written as 2s.
func Parse(text string, to any) error {
	text = token.ReplaceAllStringFunc(strings.TrimSpace(text), func(s string) string {
		d, err := time.ParseDuration(s)
		switch {
		case s[0] == ' ':
			return ","
		case s[0] == '@':
			return strconv.Quote(id.UUID{s[1]}.String())
		case err == nil:
			return fmt.Sprint(int64(d))
		case word.MatchString(s) && !json.Valid([]byte(s)):
			return strconv.Quote(s)
		}
		return s
	})
	decoder := json.NewDecoder(strings.NewReader("{" + text + "}"))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(to); err != nil {
		return fmt.Errorf("parse %s: %w", text, err)
	}
	return nil
}

// Format returns x without the fields that are zero or are named in omit. A field that is true is
// shown as its name.
func Format(x any, omit ...string) string {
	switch x := x.(type) {
	case id.UUID:
		if x.IsZero() {
			return "none"
		}
		return "@" + string(x[0])
	case time.Time:
		return x.Format(time.TimeOnly)
	case error:
		return x.Error()
	}
	var parts []string
	switch v := reflect.Indirect(reflect.ValueOf(x)); v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if value.IsZero() || slices.Contains(omit, field.Name) {
				continue
			}
			if text := Format(value.Interface(), omit...); text == "true" {
				parts = append(parts, field.Name)
			} else if text != "{}" {
				parts = append(parts, field.Name+":"+text)
			}
		}
		return "{" + strings.Join(parts, " ") + "}"
	case reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, Format(v.Index(i).Interface(), omit...))
		}
		return "[" + strings.Join(parts, " ") + "]"
	}
	return fmt.Sprint(x)
}
