package query

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// laterFunctions are the functions of TDengine that this version does not run. A call
// of one is reported as unsupported, not as unknown.
var laterFunctions = strings.Fields(`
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
	count sum avg min max first last spread`) // the last line: without FROM

// noFunction says why a call can't be run.
func noFunction(name string) error {
	if slices.Contains(laterFunctions, name) {
		return unsupported("function " + name + "()")
	}
	return &sql.Error{Code: sql.CodeNoFunction, Text: "Function does not exist: " + name + "()"}
}
