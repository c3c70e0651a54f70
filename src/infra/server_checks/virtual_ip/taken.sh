# Prints something if anybody in this machine's network has `$address`. Whatever his firewall drops, he has to say so by ARP.
ip -o -4 address show to "$address/32"
for _ in 1 2 3; do
    # Who had it earlier may still be remembered, and the kernel would ask again only after a second.
    ip neighbour flush to "$address" >/dev/null 2>&1
    # Not every machine has `ping`, and its own firewall lets out what is for the API.
    timeout 0.3 bash -c ": </dev/tcp/$address/6443" 2>/dev/null
    ! ip neighbour show "$address" | grep lladdr || break
done
