package console

import (
	_ "embed"
	"html/template"
	"net/http"
	"strings"
	"sync"

	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"
	"github.com/yuin/goldmark/v2/renderer/html"

	"github.com/tarbitrator/tarbitrator/docs"
	"github.com/tarbitrator/tarbitrator/internal/manual"
	"github.com/tarbitrator/tarbitrator/internal/web"
)

// This file serves the manual: /help?page=TOPIC and /help?q=WORDS. The server renders it, because
// scripts may not create markup. It uses no state of the host, so it needs neither a login nor a master.

//go:embed help.html
var helpLayout string

var helpTemplate = template.Must(template.New("help").Parse(helpLayout))

// A helpPage is the data of help.html: a page of the manual, or the hits of a search.
type helpPage struct {
	Title    string
	Body     template.HTML
	Sections []manual.Section
	Query    string
	Hits     []manual.Hit
}

// helpPages renders all pages at the first request.
var helpPages = sync.OnceValues(func() (map[string]helpPage, error) {
	markdown := parser.New(parser.WithExtensions(extension.NewTableParser()), parser.WithAutoHeadingID(), parser.WithIDGenerator(anchors{}))
	tables := extension.NewTableHTMLRenderer(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute))
	renderer := html.New(html.WithExtensions(tables))

	pages := map[string]helpPage{}
	for topic := range docs.Manual() {
		text, _ := docs.Manual().Read(topic, "?page=")
		source := []byte(text)
		var body strings.Builder
		if err := renderer.Render(&body, source, markdown.Parse(source)); err != nil {
			return nil, err
		}
		sections := manual.Split(text)
		pages[topic] = helpPage{Title: sections[0].Heading, Body: template.HTML(body.String()), Sections: sections}
	}
	return pages, nil
})

// anchors implements parser.IDGenerator. Unlike goldmark's own, it keeps the underscores of alarm codes.
type anchors struct{}

func (anchors) Generate(heading []byte, _ ast.NodeKind) []byte {
	return []byte(manual.Anchor(string(heading)))
}

// search returns the hits for query or, if there are none, the troubleshooting page.
func search(pages map[string]helpPage, query string) helpPage {
	page := helpPage{Title: "Search", Hits: docs.Index().Search(query)}
	if len(page.Hits) == 0 {
		page = pages[manual.Troubleshooting]
	}
	page.Query = query
	return page
}

func serveHelp(w http.ResponseWriter, r *http.Request) {
	pages, err := helpPages()
	if err != nil {
		http.Error(w, "render the manual: "+err.Error(), http.StatusInternalServerError)
		return
	}
	web.SetHeaders(w.Header(), ".html")
	topic, query := r.URL.Query().Get("page"), r.URL.Query().Get("q")
	page, found := pages[topic]
	switch {
	case query != "":
		page = search(pages, query)
	case topic == "":
		page = pages[manual.Contents]
	case !found: // another release may have cited it
		w.WriteHeader(http.StatusNotFound)
		page = search(pages, topic)
	}
	_ = helpTemplate.Execute(w, page) // fails only if the client has left
}
