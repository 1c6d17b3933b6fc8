// Package detect makes every guess of tnode import. It surveys files, and returns a decision or a question: an error that
// names the flags which answer it. Where a guess could store a wrong value, it asks.
//
// The head of each file decides where its rows are:
//
//   - LayoutFinder finds the delimiter, the header and the lines of units (layout.go, headerline.go).
//   - JoinHeaders joins the headers of all files, and finds the time and its zone (header.go, timecolumn.go, zone.go).
//   - OwnName gives the name of a column (names.go).
//
// The caller then passes every row of every file, and these decide:
//
//   - Parts recognizes the further headers of joined files (joined.go).
//   - Evidence gives the Reading: the order of dates, the unit of Unix times, and the decimal separator.
//   - Profile gives the type of a new column (profile.go).
//   - Evidence.Devices notices a column that should be a tag (devicecolumn.go).
//   - ClockOrder tells the two hours apart that end daylight saving time (clockorder.go).
//
// The package opens no file and knows no cluster. Its memory does not grow with the number of rows.
package detect
