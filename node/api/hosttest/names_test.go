package hosttest

import (
	"fmt"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

func TestCapitalsSelectOneDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		for _, database := range []string{"ship", "Ship", "Plant"} {
			programs.Query(t, c, "CREATE DATABASE `"+database+"` VGROUPS 1")
			apitest.CheckPost(t, h, "/write?db="+database, "Pump,place=in_"+database+" flow=1", 204, "")
		}
		const read = "SELECT place FROM `Pump`"
		for given, database := range map[string]string{"ship": "ship", "Ship": "Ship", "SHIP": "ship", "Plant": "Plant"} {
			want := "in_" + database
			apitest.CheckPost(t, h, "/rest/sql/"+given, read, 200, want)
			apitest.CheckPost(t, h, "/prometheus/"+given+"/api/v1/query?query=Pump_flow", "", 200, want)

			apitest.CheckPost(t, h, "/prometheus/v1/remote_write/"+given, load.RemoteSampleWithExemplar(apitest.LinesTime, math.Float64bits(1), "__name__", given), 204, "")
			apitest.CheckCells(t, c, fmt.Sprintf("SELECT COUNT(*) FROM `%s`.metrics WHERE labels->'__name__' = '%s'", database, given), "1")

			driver := wstest.Dial(t, h.HTTP)
			driver.Call("conn", wstest.Args{"user": "root", "password": "taosdata", "db": given})
			driver.Call("insert", wstest.Args{"protocol": 1, "data": given + " v=1"})
			apitest.CheckCells(t, c, fmt.Sprintf("SELECT COUNT(*) FROM `%s`.`%s`", database, given), "1")
		}
		apitest.CheckPost(t, h, "/rest/sql", "USE Plant", 200, "did you mean `Plant`?")
		apitest.CheckPost(t, h, "/rest/sql/Plant", "SELECT * FROM Pump", 200, "did you mean `Pump`?")
		apitest.CheckPost(t, h, "/rest/sql/Plant", "SELECT * FROM `Plant.Pump`", 200, "quote a database and its table separately")

		programs.Query(t, c, "DROP DATABASE `Ship`")
		apitest.CheckPost(t, h, "/rest/sql/Ship", "DELETE FROM `Pump`", 200, "Database not exist")
		apitest.CheckCells(t, c, "SELECT COUNT(*) FROM ship.`Pump`", "1")
	})
}
