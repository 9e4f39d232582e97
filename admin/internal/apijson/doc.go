// Package apijson holds the JSON forms that the HTTP API and RabbitMQ definitions files share: durations, times, bodies, headers and the
// settings of a queue. It also has the strict, streaming decoder for requests.
//
// Decoding drops nothing: an unknown or repeated key, invalid UTF-8, or a number that would lose digits is an error. Errors are of type
// *apierror.Error and name the field.
package apijson
