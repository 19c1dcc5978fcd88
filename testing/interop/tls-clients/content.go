package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
)

// values are stored under the keys a, b, c and so on: 3 MiB in all, with some sizes near that of a TLS record.
var values = randomValues(1<<20, 33, 16383, 16384, 16385, 1<<20+1, 1000, 1<<20-1)

const rangePath = "/etcdserverpb.KV/Range"

// grpcRange and jsonRange request the keys from a to z.
var grpcRange = grpcMessage([]byte("a"), []byte("z"))

const jsonRange = "POST /v3/kv/range HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: 33\r\n\r\n" +
	`{"key":"YQ==","range_end":"eg=="}`

func randomValues(sizes ...int) [][]byte {
	all := make([][]byte, len(sizes))
	for i, size := range sizes {
		all[i] = make([]byte, size)
		rand.Read(all[i])
	}
	return all
}

// grpcMessage frames a protobuf message that consists of byte strings, numbered from 1.
func grpcMessage(fields ...[]byte) []byte {
	var message []byte
	for i, field := range fields {
		message = binary.AppendUvarint(append(message, byte((i+1)<<3|2)), uint64(len(field)))
		message = append(message, field...)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
}

// checkGRPC checks the body of the response to grpcRange.
func checkGRPC(body []byte) error {
	if len(body) < 5 || int(binary.BigEndian.Uint32(body[1:])) != len(body)-5 {
		return fmt.Errorf("the %d bytes of the response are not one gRPC message", len(body))
	}
	return checkValues(body, func(value []byte) []byte { return value })
}

// checkJSON checks the whole HTTP response to jsonRange.
func checkJSON(raw []byte) error {
	response, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(raw)), nil)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	return checkValues(body, func(value []byte) []byte { return base64.StdEncoding.AppendEncode(nil, value) })
}

// checkValues checks that body contains all values in order.
func checkValues(body []byte, encode func([]byte) []byte) error {
	for i, value := range values {
		_, rest, found := bytes.Cut(body, encode(value))
		if !found {
			return fmt.Errorf("value %d is missing or damaged in %.100q", i, body)
		}
		body = rest
	}
	return nil
}
