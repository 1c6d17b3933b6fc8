package changelog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file defines the tables of the log, and the form that a value has in them. Both are stored formats.

// defaultKeepDays is KEEP of a new log.
const defaultKeepDays = 90

// declaration is that of the super table of a database. A child has the records of one table and one account.
var declaration = fmt.Sprintf("(ts TIMESTAMP, row_time TIMESTAMP, col VARCHAR(%[1]d), old_value DOUBLE, new_value DOUBLE, "+
	"old_text VARCHAR(%[2]d), new_text VARCHAR(%[2]d), is_revert BOOL) "+
	"TAGS (account VARCHAR(%[1]d), tbl VARCHAR(%[1]d), stb VARCHAR(%[1]d))",
	catalog.MaxNameBytes, col.MaxVarcharBytes)

var tagNames = []string{"account", "tbl", "stb"}

// childName returns the name of a child table. It is longer than that of any database, so no super table can have it.
func childName(database, account, table, stable string) string {
	hash := sha256.Sum256([]byte(database + "\x00" + account + "\x00" + table + "\x00" + stable))
	return "c_" + hex.EncodeToString(hash[:])
}

// tableOf returns the super table with the records of a database.
func (s *Service) tableOf(database string) sql.TableName {
	log, _ := s.Host.View().ChangeLog()
	return sql.TableName{Database: log.Name, Name: database}
}

// hasTable reports whether the log has a super table for a database.
func (s *Service) hasTable(ctx context.Context, database string) (bool, error) {
	if _, exists := s.Host.View().ChangeLog(); !exists {
		return false, nil
	}
	return s.Engine.HasTable(ctx, s.tableOf(database))
}

// Create implements query.ChangeLog. It waits for no admission, because the admitted writes may all be waiting for it.
func (s *Service) Create(ctx context.Context, database string) error {
	view := s.Host.View()
	if !view.Level.Has(level.Eighth) {
		return meta.Errorf(errcode.Invalid, "the change log begins once all hosts run this release: finish the upgrade")
	}

	log, exists := view.ChangeLog()
	if !exists {
		o := meta.DefaultOptions()
		o.Replica, o.Vgroups, o.Precision, o.KeepMinutes = view.DefaultReplica(), 1, "ns", defaultKeepDays*meta.MinutesPerDay
		o.ImplicitReplica = o.Replica == 1
		err := s.Host.Exec(ctx, command.CreateDatabase{
			Name: log.Name, Options: o, Owner: meta.Root, NoReplicate: true,
			Changes: sql.ChangeOptions{DiskPercent: sql.DefaultDiskPercent},
		})
		if err != nil && !errors.Is(err, &meta.Error{Code: errcode.DatabaseExists}) {
			return fmt.Errorf("create the database %s: %w", log.Name, err)
		}
	}

	log, err := s.Router.Database(ctx, log.Name)
	switch {
	case err != nil:
		return err
	case !s.Host.View().IsChangeLog(log.Name): // a user was faster; the next attempt takes another name
		return meta.Errorf(errcode.Conflict, "the database %s was created meanwhile: try again", log.Name)
	case database == "":
		return nil
	}

	if exists, err := s.hasTable(ctx, database); exists || err != nil {
		return err
	}
	statement := fmt.Sprintf("CREATE STABLE %s %s", sql.TableName{Database: log.Name, Name: database}, declaration)
	return s.Engine.Define(ctx, log, command.Define{Table: database, Lenient: true, Text: meta.SQL(statement)})
}

// A logged is a value as a record has it: in a DOUBLE if that is exact, and otherwise as text. The zero value is NULL.
type logged struct {
	IsNumber, IsText bool
	Number           float64
	Text             string
}

// maxExactInt is the largest integer below which a DOUBLE holds all of them.
const maxExactInt = 1 << 53

func loggedOf(v col.Value) logged {
	switch {
	case v.IsNull():
		return logged{}
	case v.Type == col.TypeFloat: // 71.4, and not 71.40000152587891
		shortest, _ := strconv.ParseFloat(strconv.FormatFloat(v.Float, 'g', -1, 32), 64) // it has just been formatted
		if float32(shortest) != float32(v.Float) {                                       // two roundings can differ from one
			shortest = v.Float
		}
		return logged{IsNumber: true, Number: shortest}
	case v.Type.Storage() == col.StoreFloats:
		return logged{IsNumber: true, Number: v.Float}
	case v.Type.Storage() == col.StoreBytes:
		return logged{IsText: true, Text: v.Text}
	case v.Type == col.TypeUBigInt && v.Int < 0:
		return logged{IsText: true, Text: strconv.FormatUint(uint64(v.Int), 10)}
	case v.Int < -maxExactInt || v.Int > maxExactInt:
		return logged{IsText: true, Text: strconv.FormatInt(v.Int, 10)}
	}
	return logged{IsNumber: true, Number: float64(v.Int)}
}

// loggedFrom reads the two columns of a value.
func loggedFrom(number, text col.Value) logged {
	return logged{IsNumber: !number.IsNull(), Number: number.Float, IsText: !text.IsNull(), Text: text.Text}
}

// columns is the inverse of loggedFrom.
func (l logged) columns() (number, asText col.Value) {
	if l.IsNumber {
		number = col.Value{Type: col.TypeDouble, Float: l.Number}
	}
	if l.IsText {
		asText = text(l.Text)
	}
	return number, asText
}

// as is the inverse of loggedOf. ok is false if the column c cannot have held the value.
func (l logged) as(c col.Column) (v col.Value, ok bool) {
	v.Type = c.Type
	switch storage := c.Type.Storage(); {
	case storage == col.StoreBytes:
		v.Text = l.Text
	case c.Type == col.TypeFloat:
		v.Float = float64(float32(l.Number))
	case storage == col.StoreFloats && l.IsText: // MODIFY COLUMN has converted an integer
		var err error
		v.Float, err = strconv.ParseFloat(l.Text, 64)
		return v, err == nil
	case storage == col.StoreFloats:
		v.Float = l.Number
	case l.IsText && c.Type == col.TypeUBigInt:
		n, _ := strconv.ParseUint(l.Text, 10, 64) // the comparison below finds an error
		v.Int = int64(n)
	case l.IsText:
		v.Int, _ = strconv.ParseInt(l.Text, 10, 64) // likewise
	default:
		v.Int = int64(l.Number)
	}
	return v, loggedOf(v) == l && catalog.CheckTag(c, v) == nil
}

// nanosOf converts the timestamp of a row. It saturates outside the years 1678 to 2261.
func nanosOf(ts int64, p col.Precision) int64 {
	unit := int64(p.Unit())
	return min(max(ts, math.MinInt64/unit), math.MaxInt64/unit) * unit
}

func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func timestamp(nanos int64) col.Value { return col.Value{Type: col.TypeTimestamp, Int: nanos} }
