package ws

const MaxResults, MaxStatements = maxResults, maxStatements

var Expect = expect
