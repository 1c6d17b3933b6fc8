package tsbs

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// queries returns the 13 IoT queries. Apart from spacing and the case of keywords, the statements
// are those that github.com/taosdata/tsbs sends to TDengine.
func (d *iotData) queries() []queryType {
	return []queryType{
		{"single-last-loc", d.singleLastLocation},
		{"last-loc", d.lastLocation},
		{"low-fuel", d.lowFuel},
		{"high-load", d.highLoad},
		{"stationary-trucks", d.stationary},
		{"long-driving-sessions", func(r *rand.Rand) query { return d.longSessions(r, `"%s"`, 4*hour, 22) }},
		{"long-daily-sessions", func(r *rand.Rand) query { return d.longSessions(r, `'%s'`, day, 60) }},
		{"avg-vs-projected-fuel-consumption", d.fuelUse},
		{"avg-daily-driving-duration", d.drivingDuration},
		{"avg-daily-driving-session", d.drivingSession},
		{"avg-load", d.averageLoad},
		{"daily-activity", d.dailyActivity},
		{"breakdown-frequency", d.breakdowns},
	}
}

// perTruck returns a query whose result has at most one row for each truck.
func (d *iotData) perTruck(sql string, result func(truck) (row []any, ok bool)) query {
	return query{sql: sql, want: func() (rows [][]any) {
		for _, t := range d.trucks {
			if row, ok := result(t); ok {
				rows = append(rows, row)
			}
		}
		return rows
	}}
}

// grouped returns a query whose result aggregates the values that collect adds for each truck.
func (d *iotData) grouped(sql string, aggregate func([]float64) float64, collect func(truck, groups)) query {
	return query{sql: sql, want: func() [][]any {
		g := groups{}
		for _, t := range d.trucks {
			collect(t, g)
		}
		return g.rows(aggregate)
	}}
}

func randomFleet(r *rand.Rand) string { return fleets[r.IntN(len(fleets))] }

func (d *iotData) end() int { return d.readings.end() }

func (d *iotData) randomRange(r *rand.Rand, span int) (after, until int) {
	after = epoch + r.IntN(max(1, d.end()-epoch-span))
	return after, after + span
}

// last returns the timestamp and the fields of a truck's newest row.
func (d *dataset) last(t truck) (ts any, fields []any) {
	row := d.row(t.id, d.points-1, len(d.fields))
	return row[0], row[1:]
}

// driving returns the periods in which a truck's average velocity is above 1.
func (d *iotData) driving(t truck, after, until int) []period {
	return slices.DeleteFunc(d.readings.periods(t, velocity, after, until), func(p period) bool { return mean(p.values) <= 1 })
}

func (d *iotData) singleLastLocation(r *rand.Rand) query {
	const sql = `SELECT last_row(ts), last_row(latitude), last_row(longitude) FROM readings WHERE name IN ('%s') GROUP BY name`
	name := d.trucks[r.IntN(len(d.trucks)-1)].name
	return d.perTruck(fmt.Sprintf(sql, name), func(t truck) ([]any, bool) {
		ts, v := d.readings.last(t)
		return []any{ts, v[latitude], v[longitude]}, t.name == name
	})
}

func (d *iotData) lastLocation(r *rand.Rand) query {
	const sql = `SELECT last_row(ts), name, driver, latitude, longitude FROM readings
		WHERE fleet = '%s' AND name IS NOT NULL PARTITION BY name, driver`
	fleet := randomFleet(r)
	return d.perTruck(fmt.Sprintf(sql, fleet), func(t truck) ([]any, bool) {
		ts, v := d.readings.last(t)
		return []any{ts, t.name, t.driver, v[latitude], v[longitude]}, t.fleet == fleet && t.name != nil
	})
}

func (d *iotData) lowFuel(r *rand.Rand) query {
	const sql = `SELECT last_row(ts), name, driver, fuel_state FROM diagnostics
		WHERE fuel_state <= 0.1 AND fleet = '%s' AND name IS NOT NULL GROUP BY name, driver`
	fleet := randomFleet(r)
	return d.perTruck(fmt.Sprintf(sql, fleet), func(t truck) ([]any, bool) {
		for p := d.diagnostics.points - 1; p >= 0; p-- {
			if v := d.diagnostics.value(t.id, p, fuelState); v <= 0.1 {
				return []any{float64(d.diagnostics.time(p)), t.name, t.driver, v}, t.fleet == fleet && t.name != nil
			}
		}
		return nil, false
	})
}

func (d *iotData) highLoad(r *rand.Rand) query {
	const sql = `SELECT ts, name, driver, current_load, load_capacity FROM (
			SELECT last_row(ts) AS ts, name, driver, current_load, load_capacity FROM diagnostics
			WHERE fleet = '%s' PARTITION BY name, driver)
		WHERE current_load >= (0.9 * load_capacity)`
	fleet := randomFleet(r)
	return d.perTruck(fmt.Sprintf(sql, fleet), func(t truck) ([]any, bool) {
		ts, v := d.diagnostics.last(t)
		return []any{ts, t.name, t.driver, v[currentLoad], t.capacity}, t.fleet == fleet && v[currentLoad].(float64) >= 0.9*t.capacity
	})
}

func (d *iotData) stationary(r *rand.Rand) query {
	const sql = `SELECT name, driver FROM (
			SELECT name, driver, avg(velocity) AS mean_velocity FROM readings
			WHERE ts > %d AND ts <= %d AND fleet = '%s' PARTITION BY name, driver INTERVAL(10m) LIMIT 1)
		WHERE mean_velocity < 1;`
	fleet := randomFleet(r)
	after, until := d.randomRange(r, 10*minute)
	return d.perTruck(fmt.Sprintf(sql, after, until, fleet), func(t truck) ([]any, bool) {
		return []any{t.name, t.driver}, t.fleet == fleet && mean(d.readings.periods(t, velocity, after, until)[0].values) < 1
	})
}

func (d *iotData) longSessions(r *rand.Rand, quoted string, span, periods int) query {
	const sql = `SELECT name, driver FROM(
			SELECT name, driver, avg(velocity) AS mean_velocity FROM readings
			WHERE fleet = %s AND ts > %d AND ts <= %d PARTITION BY name, driver INTERVAL(10m))
		WHERE mean_velocity > 1 GROUP BY name, driver HAVING count(*) > %d`
	fleet := randomFleet(r)
	after, until := d.randomRange(r, span)
	return d.perTruck(fmt.Sprintf(sql, fmt.Sprintf(quoted, fleet), after, until, periods), func(t truck) ([]any, bool) {
		return []any{t.name, t.driver}, t.fleet == fleet && len(d.driving(t, after, until)) > periods
	})
}

func (d *iotData) fuelUse(*rand.Rand) query {
	const sql = `SELECT avg(fuel_consumption) AS avg_fuel_consumption, avg(nominal_fuel_consumption) AS nominal_fuel_consumption
		FROM readings WHERE velocity > 1 GROUP BY fleet`
	return query{sql: sql, want: func() (rows [][]any) {
		actual, nominal := groups{}, groups{}
		for _, t := range d.trucks {
			for p := range d.readings.points {
				if d.readings.value(t.id, p, velocity) > 1 {
					actual.add(d.readings.value(t.id, p, fuelConsumption), t.fleet)
					nominal.add(t.nominalFuel, t.fleet)
				}
			}
		}
		for fleet := range actual {
			rows = append(rows, []any{mean(actual[fleet]), mean(nominal[fleet])})
		}
		return rows
	}}
}

func (d *iotData) drivingDuration(*rand.Rand) query {
	const sql = `SELECT fleet, name, driver, avg(hours_driven) AS avg_daily_hours FROM(
			SELECT _wstart AS ts, fleet, name, driver, count(mv)/6 AS hours_driven FROM (
				SELECT _wstart AS ts, fleet, tbname, name, driver, avg(velocity) AS mv FROM readings
				WHERE ts > %d AND ts < %d PARTITION BY fleet, tbname, name, driver INTERVAL(10m))
			WHERE mv > 1 PARTITION BY fleet, name, driver INTERVAL(1d))
		PARTITION BY fleet, name, driver;`
	return d.perTruck(fmt.Sprintf(sql, epoch, d.end()), func(t truck) ([]any, bool) {
		periods, days := d.driving(t, epoch, d.end()), map[float64]bool{}
		for _, p := range periods {
			days[p.day()] = true
		}
		return []any{t.fleet, t.name, t.driver, float64(len(periods)) / 6 / float64(len(days))}, len(days) > 0
	})
}

// drivingSession averages the time from each start of a truck to its next stop, by the day of the stop.
func (d *iotData) drivingSession(*rand.Rand) query {
	const sql = `SELECT _wstart AS ts, name, avg(ela) FROM (
			SELECT ts, name, ela FROM (
				SELECT ts, name, diff(difka) AS dif, diff(cast(ts AS BIGINT)) AS ela FROM (
					SELECT ts, name, difka FROM (
						SELECT ts, name, diff(mv) AS difka FROM (
							SELECT _wstart AS ts, name, cast(cast(floor(avg(velocity)/5) AS BOOL) AS INT) AS mv FROM readings
							WHERE name IS NOT NULL AND ts > %d AND ts < %d PARTITION BY name INTERVAL(10m))
						PARTITION BY name)
					WHERE difka != 0 ORDER BY ts)
				PARTITION BY name ORDER BY ts)
			WHERE dif = -2 PARTITION BY name ORDER BY ts)
		PARTITION BY name INTERVAL(1d);`
	return d.grouped(fmt.Sprintf(sql, epoch, d.end()), mean, func(t truck, g groups) {
		started, wasMoving := 0, true // a session that is under way in the first period does not count
		for _, p := range d.readings.periods(t, velocity, epoch, d.end()) {
			moving := mean(p.values) >= 5
			if moving && !wasMoving {
				started = p.start
			} else if wasMoving && !moving && started > 0 && t.name != nil {
				g.add(float64(p.start-started), p.day(), t.name)
			}
			wasMoving = moving
		}
	})
}

func (d *iotData) averageLoad(*rand.Rand) query {
	const sql = `SELECT fleet, model, load_capacity, avg(ml/load_capacity) FROM(
			SELECT fleet, model, tbname, load_capacity, avg(current_load) AS ml FROM diagnostics
			WHERE name IS NOT NULL PARTITION BY fleet, model, tbname, load_capacity)
		PARTITION BY fleet, model, load_capacity`
	return d.grouped(sql, mean, func(t truck, g groups) {
		// All trucks have the same number of rows, so the mean of their means is the overall mean.
		for p := 0; p < d.diagnostics.points && t.name != nil; p++ {
			g.add(d.diagnostics.value(t.id, p, currentLoad)/t.capacity, t.fleet, t.model, t.capacity)
		}
	})
}

func (d *iotData) dailyActivity(*rand.Rand) query {
	const sql = `SELECT _wstart AS ts, model, fleet, count(ms1)/144 FROM (
			SELECT _wstart AS ts1, model, fleet, avg(status) AS ms1 FROM diagnostics
			WHERE ts >= %d AND ts < %d PARTITION BY model, fleet, tbname INTERVAL(10m))
		WHERE ms1 < 1 PARTITION BY model, fleet INTERVAL(1d)`
	return d.grouped(fmt.Sprintf(sql, epoch, d.end()), sum, func(t truck, g groups) {
		for _, p := range d.diagnostics.periods(t, status, 0, d.end()) {
			if mean(p.values) < 1 {
				g.add(1.0/144, p.day(), t.model, t.fleet)
			}
		}
	})
}

// breakdowns counts the changes to a period in which at least half of the statuses are not zero.
func (d *iotData) breakdowns(*rand.Rand) query {
	const sql = `SELECT model, count(state_changed) FROM (
			SELECT _rowts, model, diff(broken_down) AS state_changed FROM (
				SELECT ts, model, tb, cast(cast(floor(2*(nzs)) AS BOOL) AS INT) AS broken_down FROM (
					SELECT _wstart AS ts, model, tbname AS tb,
						sum(cast(cast(status AS BOOL) AS INT))/count(cast(cast(status AS BOOL) AS INT)) AS nzs
					FROM diagnostics WHERE ts >= %d AND ts < %d PARTITION BY tbname, model INTERVAL(10m))
				ORDER BY ts)
			PARTITION BY tb, model)
		WHERE state_changed = 1 PARTITION BY model`
	return d.grouped(fmt.Sprintf(sql, epoch, d.end()), sum, func(t truck, g groups) {
		wasBroken := true // the first period is not a change
		for _, p := range d.diagnostics.periods(t, status, 0, d.end()) {
			faults := slices.DeleteFunc(p.values, func(v float64) bool { return v == 0 })
			broken := 2*len(faults) >= len(p.values)
			if broken && !wasBroken {
				g.add(1, t.model)
			}
			wasBroken = broken
		}
	})
}
