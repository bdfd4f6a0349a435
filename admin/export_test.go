package admin

// CheckAlive runs the check behind /livez.
func (s *Server) CheckAlive() Check { return s.checkAlive() }
