{
    const drawing = document.querySelector('#closeup svg');
    for (const letters of drawing.querySelectorAll('text')) letters.remove();
    document.body.replaceChildren(drawing);
    document.body.style = 'margin: 0; padding: 0; max-width: none';
}
