// Package rest implements TDengine's REST protocol: each request carries one SQL statement
// in its body and receives one JSON response. It also returns the result of a SELECT as CSV.
//
// The package delegates execution to a Runner and keeps no session state between requests.
package rest
