"""Whether etcd's ports are open, and the rules of firewalld and ufw that open them."""
