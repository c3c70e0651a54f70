#!/bin/sh
# Fragment: takes the lock for the steps of a CA rotation, and keeps new files private.
# A script that an interrupted regent started may still be running on the node.
umask 077
exec 9>/run/regent-authorities.lock
flock 9
