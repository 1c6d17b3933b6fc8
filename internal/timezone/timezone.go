// Package timezone loads time zones by name, and carries their rules to other hosts.
//
// A process reads the rules of each zone once, and keeps them. So an update of the machine's zone database
// cannot make two parts of one host disagree about a day.
package timezone

import (
	"fmt"
	"path"
	"sync"
	"time"
)

// loaded maps names to zones. It has only clean names that exist, so the zone database bounds its size.
var loaded sync.Map

// Load is like time.LoadLocation, but always returns the same zone for one name.
func Load(name string) (*time.Location, error) {
	zone, found := loaded.Load(name)
	if !found {
		if name != "" && name != path.Clean(name) {
			return nil, fmt.Errorf("unknown time zone %s", name)
		}
		read, err := time.LoadLocation(name)
		if err != nil {
			return nil, err
		}
		zone, _ = loaded.LoadOrStore(name, read)
	}
	return zone.(*time.Location), nil
}
