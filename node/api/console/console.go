// Package console embeds the web console of a data host. The console is a client of the public HTTP
// API, with the rights of the user who logs in.
//
// Its scripts are plain ES modules without a build step. Start reading at assets/main.js.
// assets/uplot holds unchanged files of the npm package uplot 1.6.32, which draws the charts.
package console

import (
	"embed"
	"net/http"

	"github.com/tarbitrator/tarbitrator/docs"
	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/web"
	"github.com/tarbitrator/tarbitrator/node/api"
)

//go:embed assets
var files embed.FS

// HelpLink, between the URL of a host and a topic, makes a link to the manual.
const HelpLink = api.HelpPath + "?page="

// Register serves the console and the manual at the root of server.
func Register(server *api.Server) {
	static := web.Handler(files, docs.Images)
	help := connlimit.Bounded(http.HandlerFunc(serveHelp))
	server.HandlePages(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.HelpPath {
			help.ServeHTTP(w, r)
			return
		}
		static.ServeHTTP(w, r)
	}))
}
