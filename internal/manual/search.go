package manual

import (
	"cmp"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/kljensen/snowball/english"
)

// This file ranks sections by BM25F (Robertson and Zaragoza, "The Probabilistic Relevance Framework", 2009).
// It has no table of synonyms. A symptom on the troubleshooting page counts as text of the sections
// that its row links to, so that page is the place for the words that operators use. Words that
// would only burden a reader stand there in a comment: "A disk has failed. <!-- drive SSD died -->".
//
// A pasted error consists mostly of timestamps, addresses and common words, which would decide its
// ranking. So if a query contains an error that a symptom quotes, that row's sections come first.
// The section of the error's code follows them; it is found by the code, or by a text that it quotes.
// That does not apply to a question in plain words, such as "arbitrator connection refused", in which each word counts.

// Troubleshooting is the topic of the page that lists symptoms. It is shown if a search has no hit.
const Troubleshooting = "repair/troubleshooting"

// These limits bound the work of a search, which needs no login.
const (
	maxQueryBytes   = 200  // for the ranking
	maxErrorBytes   = 4096 // for quoted errors, which often end a long line or a stack trace
	maxHits         = 15
	maxExcerptWords = 30
)

// The parameters of the ranking. A word in a text of average length has the weight 1.
const (
	saturation      = 2.0 // BM25's k1
	lengthEffect    = 0.5 // BM25's b; it applies only to the text
	titleWeight     = 2.0
	headingWeight   = 4.0
	symptomWeight   = 8.0
	referenceFactor = 0.75 // multiplies the score of a reference page: steps are more useful than rules
)

// An Index is an inverted index of a Manual. It is immutable, and safe for concurrent use.
type Index struct {
	entries  []entry
	stems    map[string]string    // of each word in the manual
	postings map[string][]posting // by stem
	quoted   []quotedError        // by the symptoms, in the order of the troubleshooting page
	coded    []quotedError        // by the sections of the error codes
}

// A quotedError is a part of an error message, in lower case, and an entry that explains the error.
type quotedError struct {
	text  string
	entry int32
}

// An entry is a section that can be a hit.
type entry struct {
	topic, title string // as in Hit
	page         page
	section      Section
}

// A posting is the frequency of a stem in an entry, weighted by the fields in which it occurs.
type posting struct {
	entry     int32
	frequency float32
}

// NewIndex indexes all pages except the contents, the benchmarks and the tables of symptoms.
func NewIndex(m Manual) *Index {
	x := &Index{stems: map[string]string{}, postings: map[string][]posting{}}
	totalBytes := 0
	for _, topic := range slices.Sorted(maps.Keys(m)) {
		p := m[topic]
		if topic == Contents || p.dir == "docs/benchmarks" {
			continue
		}
		for _, s := range p.sections {
			e := entry{topic, p.sections[0].Heading, p, s}
			if s.Level > 1 {
				if topic == Troubleshooting && strings.Contains(s.Text, "\n|") {
					continue
				}
				e.topic += "#" + s.Anchor
				e.title += ": " + s.Heading
			}
			x.entries = append(x.entries, e)
			totalBytes += len(s.Text)
		}
	}

	symptomText := map[string]string{} // by topic
	for _, s := range m.symptoms() {
		symptomText[s.topic] += s.text
		x.quoted = append(x.quoted, x.errorsOf(s)...)
	}
	for _, s := range m.errorTexts() {
		x.coded = append(x.coded, x.errorsOf(s)...)
	}

	for i, e := range x.entries {
		relativeLength := float64(len(e.section.Text)*len(x.entries)) / float64(totalBytes)
		x.add(i, e.section.Text, 1/(1-lengthEffect+lengthEffect*relativeLength))
		x.add(i, e.page.sections[0].Heading, titleWeight)
		x.add(i, e.section.Heading, headingWeight)
		x.add(i, symptomText[e.topic], symptomWeight)
	}
	return x
}

// A symptom is the first cell of a row of the troubleshooting page, and a topic that the row links to.
type symptom struct{ text, topic string }

// symptoms returns a symptom for each link in the tables of the troubleshooting page, in their order.
func (m Manual) symptoms() []symptom {
	var symptoms []symptom
	for line := range strings.Lines(m.readWithComments(Troubleshooting, "")) {
		row, isRow := strings.CutPrefix(line, "|")
		if !isRow {
			continue
		}
		cell, guides, _ := strings.Cut(row, "|")
		for _, parts := range link.FindAllStringSubmatch(guides, -1) {
			symptoms = append(symptoms, symptom{cell, parts[3] + parts[4]})
		}
	}
	return symptoms
}

var codeSpan = regexp.MustCompile("`([^`]*)`")

// entryOf returns the index of a topic's entry, or -1.
func (x *Index) entryOf(topic string) int32 {
	return int32(slices.IndexFunc(x.entries, func(e entry) bool { return e.topic == topic }))
}

// errorsOf returns the errors that a symptom quotes as code. A single word, such as KEEP, is not an error.
func (x *Index) errorsOf(s symptom) (quoted []quotedError) {
	i := x.entryOf(s.topic)
	if i < 0 {
		return nil
	}
	for _, span := range codeSpan.FindAllStringSubmatch(s.text, -1) {
		if strings.ContainsAny(span[1], " _") {
			quoted = append(quoted, quotedError{strings.ToLower(span[1]), i})
		}
	}
	return quoted
}

// add indexes one field of an entry. Entries must be added in ascending order.
func (x *Index) add(entry int, field string, weight float64) {
	for _, word := range words(field) {
		stem, known := x.stems[word]
		if !known {
			word = strings.Clone(word) // a substring would keep a copy of the field alive
			stem = english.Stem(word, true)
			x.stems[word] = stem
		}
		list := x.postings[stem]
		if len(list) == 0 || list[len(list)-1].entry != int32(entry) {
			list = append(list, posting{entry: int32(entry)})
			x.postings[stem] = list
		}
		list[len(list)-1].frequency += float32(weight)
	}
}

// words returns the words of Markdown in lower case, without stop words and the targets of links.
// A name such as DISK_FULL is a word, and so is each of its parts.
func words(text string) []string {
	var list []string
	for word := range strings.FieldsFuncSeq(strings.ToLower(withoutLinks(text)), isSeparator) {
		list = append(list, word)
		if strings.Contains(word, "_") {
			list = append(list, strings.Split(word, "_")...)
		}
	}
	return slices.DeleteFunc(list, isStopWord)
}

func isSeparator(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }

func isStopWord(word string) bool {
	switch word {
	case "down", "off", "both", "only": // these describe failures
		return false
	case "get", "got", "want", "need", "something", "everything", "someone": // frequent only in questions
		return true
	}
	return word == "" || english.IsStopWord(word)
}

// withoutLinks replaces each link by its label.
func withoutLinks(text string) string {
	if !strings.Contains(text, "](") { // much faster than the regular expression
		return text
	}
	return link.ReplaceAllString(text, "$2")
}

// A Hit is a section that matches a search.
type Hit struct {
	Topic   string
	Title   string // of the page and of the section
	Excerpt string // the line that has the most words of the query
}

// Search returns up to 15 sections that contain a word of query in any case or inflection, the best
// first. It reads only the first 200 bytes of query for that. The sections for the errors in its first
// 4,096 bytes precede all others.
func (x *Index) Search(query string) []Hit {
	var stems []string
	for _, word := range words(query[:min(len(query), maxQueryBytes)]) {
		stems = append(stems, english.Stem(word, true))
	}
	slices.Sort(stems)
	stems = slices.Compact(stems)

	scores := map[int32]float64{}
	for _, stem := range stems {
		list := x.postings[stem]
		idf := math.Log((float64(len(x.entries)) + 1) / (float64(len(list)) + 0.5))
		for _, p := range list {
			score := idf * float64(p.frequency/(p.frequency+saturation))
			if x.entries[p.entry].page.dir == "docs/reference" {
				score *= referenceFactor
			}
			scores[p.entry] += score
		}
	}
	ranked := slices.SortedFunc(maps.Keys(scores), func(a, b int32) int {
		return cmp.Or(cmp.Compare(scores[b], scores[a]), cmp.Compare(a, b))
	})

	explaining := x.entriesForErrors(query)
	ranked = slices.DeleteFunc(ranked, func(i int32) bool { return slices.Contains(explaining, i) })
	ranked = slices.Concat(explaining, ranked)

	var hits []Hit
	for _, i := range ranked[:min(len(ranked), maxHits)] {
		e := x.entries[i]
		hits = append(hits, Hit{e.topic, e.title, excerpt(x.bestLine(e.section, stems))})
	}
	return hits
}

// entriesForErrors returns the entries that explain an error in query, without duplicates.
func (x *Index) entriesForErrors(query string) []int32 {
	query = strings.ToLower(query[:min(len(query), maxErrorBytes)])
	entries := appendMatches(nil, x.quoted, query)

	// Several codes can share a text, so the code decides if the query has one.
	// A bare number such as 2603 may be decimal or hexadecimal.
	bare := strings.TrimSpace(query)
	hasCode := false
	for _, topic := range []string{firstErrorTopic(query), ErrorTopic(bare), ErrorTopic("0x" + bare)} {
		ofCode := x.entryOf(topic)
		hasCode = hasCode || ofCode >= 0
		if ofCode >= 0 && !slices.Contains(entries, ofCode) {
			entries = append(entries, ofCode)
		}
	}
	if !hasCode {
		return appendMatches(entries, x.coded, query)
	}
	return entries
}

// appendMatches appends the entries of those errors that query contains, unless entries already has them.
func appendMatches(entries []int32, quoted []quotedError, query string) []int32 {
	isPasted := strings.ContainsAny(query, ":_")
	for _, e := range quoted {
		matches := query == e.text
		if isPasted {
			matches = strings.Contains(query, e.text)
		}
		if matches && !slices.Contains(entries, e.entry) {
			entries = append(entries, e.entry)
		}
	}
	return entries
}

// bestLine returns the first line below the heading that has the most of the stems.
func (x *Index) bestLine(s Section, stems []string) (best string) {
	_, body, _ := strings.Cut(comment.ReplaceAllString(s.Text, ""), "\n")
	most := -1
	for line := range strings.Lines(strings.TrimSpace(body)) {
		found := map[string]bool{}
		for _, word := range words(line) {
			if stem := x.stems[word]; slices.Contains(stems, stem) {
				found[stem] = true
			}
		}
		if len(found) > most {
			best, most = line, len(found)
		}
	}
	return best
}

var markup = strings.NewReplacer("`", "", "**", "", " | ", " – ")

// excerpt returns the beginning of a line of Markdown as plain text.
func excerpt(line string) string {
	line = withoutLinks(strings.Trim(line, "|- \n"))
	fields := strings.Fields(markup.Replace(line))
	if len(fields) > maxExcerptWords {
		fields = append(fields[:maxExcerptWords], "…")
	}
	return strings.Join(fields, " ")
}
