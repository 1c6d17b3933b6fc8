package expr

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file resolves function calls. The functions here take no arguments, and are constant for a
// whole statement. The Scope resolves aggregates and other functions that depend on rows.

// ServerVersion is the result of SERVER_VERSION(). TDengine clients use its prefix to detect the
// server generation.
const ServerVersion = "3.3.6.0-tarbitrator"

// compileCall resolves a function call, first in the scope and then among the global functions.
func (comp *Compiler) compileCall(e *sql.Call) (Operand, error) {
	if o, ok, err := comp.Scope.Call(e); ok || err != nil {
		return o, err
	}
	if len(e.Args) == 0 {
		switch e.Name {
		case "now", "today":
			ts, err := comp.Time.Time(e, comp.Precision)
			return constant(timestampValue(ts), fixedType(sql.TypeTimestamp)), err
		case "server_version", "client_version":
			return constant(text(ServerVersion), varcharType(len(ServerVersion))), nil
		case "server_status":
			return constant(integer(1), fixedType(sql.TypeInt)), nil
		case "current_user", "user":
			return constant(text(comp.User), varcharType(len(comp.User))), nil
		case "database":
			v := text(comp.Database)
			if comp.Database == "" {
				v = sql.Value{}
			}
			return constant(v, varcharType(64)), nil
		}
	}
	return Operand{}, noFunctionError(e.Name)
}

// unsupportedFunctions are the functions of TDengine that this version does not run. A call
// of one is reported as unsupported, not as unknown.
var unsupportedFunctions = strings.Fields(`
	abs acos asin atan ceil cos degrees exp floor greatest least ln log mod pi pow radians rand round sign sin sqrt tan
	truncate crc32 trunc
	ascii char char_length concat concat_ws length lower ltrim position repeat replace rtrim substr substring
	substring_index trim upper md5 sha sha1 sha2 to_base64 from_base64 mask_full mask_partial mask_none
	cast to_char to_iso8601 to_json to_timestamp to_unixtimestamp timediff timetruncate timezone week weekday weekofyear
	dayofweek date if ifnull nullif nvl nvl2 coalesce isnull isnotnull
	apercentile elapsed group_concat histogram hyperloglog leastsquares percentile std stddev stddev_pop stddev_samp
	var_pop var_samp variance
	bottom cols interp last_row mode sample tail top unique
	csum derivative diff fill_forward forecast irate lag lead mavg statecount stateduration twa
	st_astext st_contains st_containsproperly st_covers st_equals st_geomfromtext st_intersects st_makepoint st_touches
	count sum avg min max first last spread`) // these aggregates are unsupported only without FROM

// noFunctionError returns the error for an unsupported or unknown function.
func noFunctionError(name string) error {
	if slices.Contains(unsupportedFunctions, name) {
		return sql.Unsupported("function " + name + "()")
	}
	return &sql.Error{Code: sql.CodeNoFunction, Text: "Function does not exist: " + name + "()"}
}
