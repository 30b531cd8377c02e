package topology

// ClientEncoding returns the client_encoding for reading and writing rows of a database with the given encoding. A SQL_ASCII
// database stores arbitrary bytes, and would reject those that are not valid UTF-8.
func ClientEncoding(server string) string {
	if server == "SQL_ASCII" {
		return server
	}
	return "UTF8"
}
