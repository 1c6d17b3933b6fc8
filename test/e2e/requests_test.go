package e2e

import (
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
)

// These are short names for the parts of package apitest.
var (
	httpRequest, post, checkPost = apitest.Request, apitest.Post, apitest.CheckPost
	storeLines, checkLines       = apitest.StoreLines, apitest.CheckLines
	formatLines, checkCells      = apitest.FormatLines, apitest.CheckCells
	linesTime                    = apitest.LinesTime
)
