package expr

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func TestExpressions(t *testing.T) {
	for expr, want := range map[string]string{
		"1":                                   "1",
		"'x'":                                 "'x'",
		"1 + 2 * 3":                           "7e+00",
		"7 % 4":                               "3e+00",
		"1 / 0":                               "NULL",
		"NULL + 1":                            "NULL",
		"1 < 2":                               "true",
		"9007199254740993 = 9007199254740992": "false", // these are equal as float64
		"18446744073709551615 > -1":           "true",
		"'10' = 10":                           "true",
		"'b' > 'a'":                           "true",
		"NULL = NULL":                         "NULL",
		"NULL IS NULL":                        "true",
		"1 IS NOT NULL":                       "true",
		"NOT NULL":                            "NULL",
		"FALSE AND NULL":                      "false",
		"TRUE AND NULL":                       "NULL",
		"TRUE OR NULL":                        "true",
		"3 BETWEEN 1 AND 3":                   "true",
		"3 NOT BETWEEN 1 AND 3":               "false",
		"2 IN (1, 2)":                         "true",
		"2 NOT IN (1, NULL)":                  "NULL",
		"'abc' LIKE 'a%'":                     "true",
		"'abc' NOT LIKE '_'":                  "true",
		"NOW()":                               "1000000",
		"NOW() + 1s":                          "1001000",
		"NOW() - 1s = 999000":                 "true",
		"DATABASE()":                          "'d'",
		"CURRENT_USER()":                      "'root'",
		"SERVER_STATUS()":                     "1",
		"SERVER_VERSION() LIKE '3.3.6.0%'":    "true",
	} {
		got, err := evaluate(t, expr)
		if err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", expr, got, err, want)
		}
	}
}

// evaluate compiles a constant expression and prints its value.
func evaluate(t *testing.T, expr string) (string, error) {
	t.Helper()
	parsed, err := sql.Parse("SELECT " + expr)
	if err != nil {
		return "", err
	}
	now := sql.TimeContext{Now: time.UnixMilli(1_000_000), Zone: time.FixedZone("", 2*3600)}
	k := &Compiler{Scope: &countingScope{}, Time: now, User: "root", Database: "d"}
	o, err := k.Compile(parsed.(*sql.Select).Items[0].Expr)
	if err != nil {
		return "", err
	}
	result := sql.Values{Column: o.Column}
	result.AppendValue(k.value(o))
	return result.Value(0).SQL(), nil
}
