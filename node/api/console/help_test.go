package console

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/docs"
)

func get(url string) (status int, body string) {
	w := httptest.NewRecorder()
	serveHelp(w, httptest.NewRequest(http.MethodGet, "/help"+url, nil))
	return w.Code, w.Body.String()
}

// Every page can be reached from the contents, and every link leads to a rendered heading.
func TestLinksOfRenderedPages(t *testing.T) {
	href := regexp.MustCompile(`<a href="([^"#:]*)(?:#([^"]*))?"`)
	bodies := map[string]string{"./": ""}
	var visit func(url string)
	visit = func(url string) {
		if _, seen := bodies[url]; seen {
			return
		}
		if url != "help" && !strings.HasPrefix(url, "?") {
			t.Fatalf("the link to %s leaves the manual", url)
		}
		status, body := get(strings.TrimPrefix(url, "help"))
		if status != http.StatusOK {
			t.Errorf("%s: status %d", url, status)
		}
		bodies[url] = body
		for _, m := range href.FindAllStringSubmatch(body, -1) {
			target, anchor := m[1], m[2]
			if target == "" {
				target = url
			}
			visit(target)
			if anchor != "" && !strings.Contains(bodies[target], ` id="`+anchor+`"`) {
				t.Errorf("%s: %s has no heading #%s", url, target, anchor)
			}
		}
	}
	visit("?page=manual")
	visit("?q=disk")
	for topic := range docs.Manual() {
		if bodies["?page="+topic] == "" {
			t.Errorf("no link leads to %s: add it to docs/README.md", topic)
		}
	}
}

func TestUnknownPageIsSearched(t *testing.T) {
	status, body := get("?page=mqtt")
	if status != http.StatusNotFound || !strings.Contains(body, "?page=data/collectors#mqtt") {
		t.Errorf("status %d:\n%s", status, body)
	}
}

func TestSearchWithoutHitsShowsTroubleshooting(t *testing.T) {
	for query, want := range map[string]bool{"xyzzy": true, "disk": false} {
		_, body := get("?q=" + query)
		if strings.Contains(body, "Nothing was found") != want || strings.Contains(body, `<h1 id="troubleshooting"`) != want {
			t.Errorf("%s:\n%s", query, body)
		}
	}
}

func TestQueryIsEscaped(t *testing.T) {
	if _, body := get(`?q="><marquee>`); strings.Contains(body, "<marquee") {
		t.Error(body)
	}
}
