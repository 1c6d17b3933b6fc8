package main

import "testing"

func TestPlacement(t *testing.T) {
	// The first letter is the mnode master. The others are the hosts of a vgroup, its master first.
	for hosts, want := range map[string]bool{"aab": true, "acabd": true, "bab": false, "aba": false, "aac": false} {
		l := layoutWithHosts(hosts[1:])
		l.master = hosts[:1]
		if err := l.checkPlacement(east); (err == nil) != want {
			t.Errorf("%s: got %v, want success: %v", hosts, err, want)
		}
	}
}

func TestFourthReplicaIsCompared(t *testing.T) {
	good := replica{Applied: 7, Digest: "x"}
	for _, fourth := range []replica{good, {}, {Applied: 7, Digest: "y"}} {
		held := map[string]map[uint32]replica{"a": {2: good}, "b": {2: good}, "c": {2: good}, "d": {2: fourth}}
		if _, _, err := layoutWithHosts("abcd").splitReplicas(held); (err == nil) != (fourth == good) {
			t.Errorf("%+v: got %v", fourth, err)
		}
	}
}
