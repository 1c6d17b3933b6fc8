package sql

// This file suggests corrections for misspelled names and keywords.

// Suggest returns "; did you mean x?", where x is the first of the known names that are nearest to
// name, ignoring case. It returns the empty string if none is near. A name of three to five bytes
// may have one typing error, and a longer name two.
func Suggest(name string, known []string) string {
	folded := fold(name)
	best, maxEdits := "", min(len(name)/3, 2)
	for _, k := range known {
		for k != name && withinEdits(folded, fold(k), maxEdits) {
			best = k
			maxEdits--
		}
	}
	return when(best != "", "; did you mean "+best+"?")
}

// withinEdits reports whether at most n edits turn a into b. An edit inserts, deletes or replaces
// a byte, or swaps two adjacent bytes. The cost is exponential in n.
func withinEdits(a, b string, n int) bool {
	if n < 0 {
		return false
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= n
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return swapped && withinEdits(a[2:], b[2:], n-1) ||
		withinEdits(a[1:], b[1:], n-1) || withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1)
}
