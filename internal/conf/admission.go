package conf

// TrustsOtherHosts reports whether the file has the line "remoteAdmission 0". With that line, the machine's root
// states that no password has admitted a host, so this host may run a program that another one has named.
//
// The default is not enough: the cluster may have stored such a name while its hosts accepted admissions
// from the network. The caller must have set FileText.
func (c Config) TrustsOtherHosts() bool {
	return !c.RemoteAdmission && IsSet(c.FileText, "remoteAdmission")
}
