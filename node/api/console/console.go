// Package console embeds the web console of a data host. The console is a client of the public HTTP
// API, with the rights of the user who logs in.
//
// Its scripts are plain ES modules without a build step. Start reading at assets/main.js.
// assets/uplot holds unchanged files of the npm package uplot 1.6.32, which draws the charts.
package console

import (
	"embed"

	"github.com/tarbitrator/tarbitrator/internal/web"
	"github.com/tarbitrator/tarbitrator/node/api"
)

//go:embed assets
var files embed.FS

// Register serves the console at the root of server.
func Register(server *api.Server) { server.HandlePages(web.Handler(files)) }
