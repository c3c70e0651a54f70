async (png, wide, high) => {
    const image = new Image();
    image.src = 'data:image/png;base64,' + png;
    await image.decode();
    const canvas = new OffscreenCanvas(image.width, image.height).getContext('2d');
    canvas.drawImage(image, 0, 0);
    const lines = [];
    for (let y = 0; y < image.height; y += high) {
        const line = [];
        for (let x = 0; x < image.width; x += wide) {
            const sums = [0, 0, 0, 0];
            canvas.getImageData(x, y, wide, high).data.forEach((value, place) => sums[place % 4] += value);
            line.push(sums.slice(0, 3).map(sum => Math.round(sum / wide / high)).join());
        }
        lines.push(line.join(' '));
    }
    return lines.join('\n');
}
