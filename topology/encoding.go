package topology

// ClientEncoding is the encoding in which rows are read from and written to a database with that
// encoding. SQL_ASCII stores any bytes, and would refuse to exchange them as UTF-8.
func ClientEncoding(server string) string {
	if server == "SQL_ASCII" {
		return server
	}
	return "UTF8"
}
