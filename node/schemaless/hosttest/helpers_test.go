package hosttest

import (
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// These are short names for the most used helpers.
var (
	query, await            = programs.Query, programs.Await
	checkPost, checkCells   = apitest.CheckPost, apitest.CheckCells
	checkLines, linesTime   = apitest.CheckLines, apitest.LinesTime
	formatLines, formatList = apitest.FormatLines, apitest.FormatList
	remoteSeries            = load.RemoteSampleWithExemplar
)
