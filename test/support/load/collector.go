package load

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// Post sends one request as root, with the default password. It returns the status and the body of the response.
func Post(ctx context.Context, endPoint, path, body string) (status int, answer string, _ error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+endPoint+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.SetBasicAuth("root", "taosdata")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// RemoteSample returns an uncompressed remote write request with one sample. Requests can be concatenated.
// bits is the IEEE 754 encoding of the value, and labels alternates names and values.
func RemoteSample(at time.Time, bits uint64, labels ...string) string {
	return protoField(1, timeSeries(at, bits, labels))
}

// RemoteSampleWithExemplar is like RemoteSample, but adds an empty exemplar.
func RemoteSampleWithExemplar(at time.Time, bits uint64, labels ...string) string {
	return protoField(1, timeSeries(at, bits, labels)+protoField(3, ""))
}

func timeSeries(at time.Time, bits uint64, labels []string) (series string) {
	for ; len(labels) > 0; labels = labels[2:] {
		series += protoField(1, protoField(1, labels[0])+protoField(2, labels[1]))
	}
	sample := protowire.AppendFixed64(protowire.AppendTag(nil, 1, protowire.Fixed64Type), bits)
	sample = protowire.AppendVarint(protowire.AppendTag(sample, 2, protowire.VarintType), uint64(at.UnixMilli()))
	return series + protoField(2, string(sample))
}

func protoField(number protowire.Number, value string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
}
