package backups

import "github.com/tarbitrator/tarbitrator/backup"

// Verify reads all of a backup, down to each value.
func (t *Tool) Verify(from string) error {
	in, _, err := t.open(from, func(string) bool { return true })
	if err != nil {
		return err
	}
	defer in.Close()
	r := backup.NewReader(in)
	err = walk(r, func(f backup.Frame) (err error) {
		switch f.Kind {
		case backup.KindStable:
			_, err = f.Stable()
		case backup.KindTables:
			_, err = f.Tables()
			t.progress(r.Part())
		case backup.KindEnd:
			t.say("%s", line(r.Part()))
		}
		return err
	})
	if err != nil {
		return err
	}
	t.saved(r.Parts())
	return nil
}
