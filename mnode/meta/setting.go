package meta

// A Setting is the value of a cluster setting. Package conf declares the names (conf.ClusterKey).
type Setting struct {
	Value string // may be a secret
}

// Setting returns the stored value of a cluster setting, or "" if there is none.
func (v *View) Setting(name string) string { return v.Settings[name].Value }
