// A proxy-wasm filter that builds a large table when it starts, and parses each request's body as JSON.
package main

import (
	"encoding/json"
	"strconv"
	"unsafe"
)

const pause = 1

var (
	users = map[string]string{}
	// The memory that the proxy has requested last, and the address and size that it reports for it.
	allocation []byte
	reported   [2]uint32
)

//go:wasmimport env proxy_get_buffer_bytes
func readBuffer(buffer, start, size int32, address, length unsafe.Pointer) int32

//go:wasmimport env proxy_send_local_response
func respond(status int32, details, body, headers string, grpcStatus int32) int32

//go:wasmexport proxy_abi_version_0_2_1
func declareVersion() {}

//go:wasmexport proxy_on_memory_allocate
func allocate(size uint32) *byte {
	allocation = make([]byte, size)
	return unsafe.SliceData(allocation)
}

//go:wasmexport proxy_on_request_body
func onRequestBody(_, size, isLast int32) int32 {
	if isLast == 0 {
		return pause
	}

	var value any
	readBuffer(0, 0, size, unsafe.Pointer(&reported[0]), unsafe.Pointer(&reported[1]))
	if json.Unmarshal(allocation, &value) != nil {
		respond(400, "", "", "", -1)
		return pause
	}

	for value == "loop" {
	}
	respond(200, "", users["key-19999"], "", -1)
	return pause
}

func init() {
	for number := range 20000 {
		users["key-"+strconv.Itoa(number)] = "user-" + strconv.Itoa(number)
	}
}

func main() {}
