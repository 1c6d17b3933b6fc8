package tsbs

import (
	"fmt"
	"slices"
)

// Indexes of the fields of readings.
const (
	latitude        = 0
	longitude       = 1
	velocity        = 3
	fuelConsumption = 6
)

// Indexes of the fields of diagnostics.
const (
	fuelState = iota
	currentLoad
	status
)

var fleets = []string{"East", "West", "North", "South"}

// A truck is parked, always drives with a full load, or changes at random. Among 16 trucks, each
// fleet has all three kinds, so every query returns some trucks and omits others.
type truck struct {
	id                    int
	name                  any // one truck has none, as in TSBS
	fleet, driver, model  string
	capacity, nominalFuel float64
	parked, busy          bool
}

// iotData is the IoT case of TSBS.
type iotData struct {
	trucks                []truck
	readings, diagnostics *dataset
}

func newIoTData(trucks, hours, step int) *iotData {
	d := &iotData{}
	for i := range trucks {
		d.trucks = append(d.trucks, truck{
			id: i, name: fmt.Sprint("truck_", i), fleet: fleets[i%4], driver: fmt.Sprint("driver_", i%7), model: fmt.Sprint("model_", i%3),
			capacity: float64(1500 + i%3*500), nominalFuel: float64(12 + i%3*3), parked: i/4%4 == 0, busy: i/4%4 == 1,
		})
	}
	d.trucks[trucks-1].name = nil
	stable := func(name string, fields []column, value func(t *truck, time, field int) float64) *dataset {
		return &dataset{
			name: name, tablePrefix: name[:1] + "_truck_", tables: trucks, points: hours * hour / step, step: step, fields: fields,
			tags: append(columns("BINARY(30)", "name fleet driver model device_version"),
				columns("DOUBLE", "load_capacity fuel_capacity nominal_fuel_consumption")...),
			tagValues: func(i int) []any { return d.trucks[i].tags() },
			value:     func(i, point, field int) float64 { return value(&d.trucks[i], point*step, field) },
		}
	}
	d.readings = stable("readings", columns("DOUBLE", "latitude longitude elevation velocity heading grade fuel_consumption"), (*truck).reading)
	d.diagnostics = stable("diagnostics", append(columns("DOUBLE", "fuel_state current_load"), column{"status", "BIGINT"}), (*truck).diagnostic)
	return d
}

func (t *truck) tags() []any {
	return []any{t.name, t.fleet, t.driver, t.model, "v1.0", t.capacity, 200.0, t.nominalFuel}
}

// reading returns multiples of 1/4, so that rounding cannot move an average across a threshold.
func (t *truck) reading(time, field int) float64 {
	if field == velocity && (t.parked || !t.busy && noise(2, t.id, time/(37*minute)) == 0) {
		return 0
	}
	return float64(8+noise(350, t.id, time+field)) / 4
}

func (t *truck) diagnostic(time, field int) float64 {
	switch {
	case field == fuelState && t.parked:
		return 1
	case field == fuelState:
		return float64(100-(time/minute+t.id*7)%100) / 100
	case field == currentLoad && t.busy:
		return t.capacity - float64(noise(100, t.id, time/hour))
	case field == currentLoad:
		return float64(noise(int(t.capacity), t.id, time/hour))
	}
	return float64(noise(3, t.id, time/(23*minute)))
}

// A period holds the values of one field in a ten-minute window.
type period struct {
	start  int
	values []float64
}

func (p period) day() float64 { return float64(p.start - p.start%day) }

// periods splits the values of a truck in the time range (after, until] into ten-minute windows.
func (d *dataset) periods(t truck, field, after, until int) (list []period) {
	for p := d.pointAt(after + 1); p < d.pointAt(until+1); p++ {
		if start := d.time(p) - d.time(p)%(10*minute); len(list) == 0 || list[len(list)-1].start != start {
			list = append(list, period{start: start})
		}
		last := &list[len(list)-1]
		last.values = append(last.values, d.value(t.id, p, field))
	}
	return list
}

// groups collects values by up to three non-NULL keys.
type groups map[[3]any][]float64

func (g groups) add(v float64, keys ...any) {
	var key [3]any
	copy(key[:], keys)
	g[key] = append(g[key], v)
}

// rows returns the keys and the aggregate of each group.
func (g groups) rows(aggregate func([]float64) float64) (rows [][]any) {
	for key, values := range g {
		row := slices.DeleteFunc(key[:], func(k any) bool { return k == nil })
		rows = append(rows, append(row, aggregate(values)))
	}
	return rows
}
