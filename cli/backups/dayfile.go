package backups

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides which days of a vgroup's rows share a file in a backup directory (splitDays),
// and reads such files despite damage (scanFile). It keeps no state.
//
// An incremental backup reuses the unchanged files of an earlier backup, its base. With one file
// for all days, any new row would prevent that. With one file for each day, years of sparse data
// would need thousands of tiny files. So only days with few rows share a file. Within a file, each
// day is a part: a sequence of checksummed records (frames) that can be read on its own.

// A day file holds the parts of one or more consecutive days of a vgroup. Its name gives the
// range: vgroup-7.2026-12-22, or vgroup-7.2025-01-01.2025-12-31. Readers rely only on the
// names, so these limits are not part of the format.
const (
	maxFileDays = 512     // a power of two
	maxFileRows = 1 << 16 // for a file with several days; limits the rewrite after one row changes
	minFileDays = 8       // ranges with fewer days get one file per day, which later backups can share
)

// splitDays groups days, which are in order, into files. It halves aligned ranges of width
// days until they are small enough. A change in one range therefore never moves the
// boundaries of another, whose file remains shared with the base.
// width must be a power of two, so that n&-width rounds n down to a multiple of it.
func splitDays(days []backup.Day, width int64) (files [][]backup.Day) {
	for len(days) > 0 {
		n, rows := 0, uint64(0)
		for ; n < len(days) && days[n].Number&-width == days[0].Number&-width; n++ {
			rows += days[n].Rows
		}
		if width == 1 || n >= minFileDays && rows <= maxFileRows {
			files = append(files, days[:n])
		} else {
			files = append(files, splitDays(days[:n], width/2)...)
		}
		days = days[n:]
	}
	return files
}

// dayFileName returns the name of the file that holds days.
func dayFileName(g id.Group, days []backup.Day) string {
	return vgroupFileName(g) + "." + dayRange(days, ".")
}

// dayRange returns the date of a single day, or the first and last date joined by sep.
func dayRange(days []backup.Day, sep string) string {
	if len(days) == 1 {
		return days[0].String()
	}
	return days[0].String() + sep + days[len(days)-1].String()
}

// dayFiles returns the names of a vgroup's day files in dir, oldest first.
func dayFiles(dir location, g id.Group) (names []string, err error) {
	files, err := dir.readDir()
	for _, f := range files {
		name := f.Name()
		isDayFile := strings.HasPrefix(name, vgroupFileName(g)+".") && backupFileRE.MatchString(name)
		if isDayFile && !strings.HasSuffix(name, tempSuffix) {
			names = append(names, name)
		}
	}
	return names, err
}

// cutDays splits days into those before, within and after the range of a day file's name.
func cutDays(days []backup.Day, name string) (before, within, after []backup.Day) {
	dates := strings.Split(name, ".")[1:]
	byDate := func(d backup.Day, date string) int { return cmp.Compare(d.String(), date) }
	lo, _ := slices.BinarySearchFunc(days, dates[0], byDate)
	n, found := slices.BinarySearchFunc(days[lo:], dates[len(dates)-1], byDate)
	if found {
		n++
	}
	return days[:lo], days[lo : lo+n], days[lo+n:]
}

// scanFile visits the intact frames of a day file, each with its part so far and the offset
// of that part. After damage it resumes at the next part, so damage costs only the rest of
// one day. It returns the first damage, which includes a failure to open the file, and
// separately the error of visit that ended the scan.
func scanFile(path location, visit func(f backup.Frame, p backup.PartSummary, offset int64) error) (damage, visitErr error) {
	file, err := path.open()
	if err != nil {
		return err, nil
	}
	defer file.Close()

	from := bufio.NewReaderSize(file, 64<<10)
	for offset := int64(0); ; {
		p, err := backup.ReadPart(from, func(f backup.Frame, p backup.PartSummary) error {
			visitErr = visit(f, p, offset)
			return visitErr
		})
		if visitErr != nil {
			return damage, visitErr
		}

		if err == nil {
			offset += int64(p.Bytes)
			if _, err := from.Peek(1); errors.Is(err, io.EOF) {
				return damage, nil
			}
			continue
		}

		// The damaged part does not reveal its length, so search for the next one. Start one byte later, or the
		// search could find the same part again.
		damage = cmp.Or(damage, fmt.Errorf("%s: %w", path, err))
		if _, err := file.Seek(offset+1, io.SeekStart); err != nil {
			return damage, nil
		}
		from.Reset(file)
		skipped, found := backup.SkipToPart(from)
		if !found {
			return damage, nil
		}
		offset += 1 + skipped
	}
}
