package undo

import (
	"encoding/json"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func FuzzTrashMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Table":"t","Dropped":1,"From":{"Table":2,"Time":3},"Frame":{"Kind":3,"Payload":"AAAA"}}`))
	f.Fuzz(func(_ *testing.T, body []byte) {
		methodReadTrash.DecodeRequest(body)
		var page trashPage
		if json.Unmarshal(body, &page) == nil {
			page.Frame.Tables(nil)
		}
	})
}
