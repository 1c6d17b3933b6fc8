package cmdline

import "encoding/pem"

// OnlyCertificates removes private keys and comments from the PEM file that a flag names.
func OnlyCertificates(text string) string {
	var kept []byte
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			kept = append(kept, pem.EncodeToMemory(block)...)
		}
	}
	return string(kept)
}
